/**
 * Derives the marks (flow-cache/marks.ts) from the two connection tracking tables. The first scan finds the
 * connections of an earlier run of the daemon. Later scans clear the marks of connections that have ended,
 * and run only while a mark keeps an entry out of the cache. A scan has steps, so that packets wait little.
 */
import { nowSeconds } from '../memory/config';
import {
  POLICY_CONNECTION_BASE,
  POLICY_CONNECTION_END,
  CONNECTION_BASE,
  CONNECTION_HEADER_SIZE,
  LAYOUT_END,
} from '../memory/layout';
import { balancedMarkServer } from './balanced';
import { policyConnectionMark, policyConnectionsExist } from './policy-connection';
import {
  CONNECTION_ROW_SIZE,
  balancedConnectionsExist,
  connectionIsAlive,
  connectionIsInUse,
  connectionIsRetained,
  connectionMarkServer,
  connectionsExist,
} from './connection';
import { beginRemarking, finishRemarking } from './flow-cache/marks';
import { CONNECTION_BALANCED, connectionHas } from './connection-state';
import { hairpinMark, isHairpinRow } from './hairpin';

const FIRST_POLICY_CONNECTION: usize = POLICY_CONNECTION_BASE + CONNECTION_HEADER_SIZE;
const FIRST_CONNECTION: usize = CONNECTION_BASE + CONNECTION_HEADER_SIZE;
/** This divides the size of both tables. */
const STEP_BYTES: usize = 4 * 1024 * 1024;
const PAUSE_SECONDS: u32 = 60;

/** The first row that the scan has not read, or LAYOUT_END between scans. */
let next: usize = FIRST_POLICY_CONNECTION;
let isComplete: bool = false;
let isWanted: bool = false;
let finishedAt: u32 = 0;

/** Until this is true, unmarked addresses may still have connections. */
export function marksAreComplete(): bool {
  return isComplete;
}

export function requestScan(): void {
  isWanted = true;
}

/** Runs the next step, if one is due. An unused table is not read, because that would allocate its pages. */
export function scanMarks(): void {
  if (next == LAYOUT_END) {
    if (!isWanted || nowSeconds() - finishedAt < PAUSE_SECONDS) return;
    beginRemarking();
    next = FIRST_POLICY_CONNECTION;
  }
  if (next == POLICY_CONNECTION_END || (next == FIRST_POLICY_CONNECTION && !policyConnectionsExist()))
    next = connectionsExist() || balancedConnectionsExist() ? FIRST_CONNECTION : LAYOUT_END;
  const end = min(next + STEP_BYTES, LAYOUT_END as usize);
  for (let row = next; row < end; row += CONNECTION_ROW_SIZE) {
    if (connectionIsInUse(row) && connectionIsRetained(row)) markRow(row);
  }
  next = end;
  if (next != LAYOUT_END) return;
  if (isComplete) finishRemarking();
  isComplete = true;
  isWanted = false;
  finishedAt = nowSeconds();
}

function markRow(row: usize): void {
  if (row < POLICY_CONNECTION_END) {
    if (connectionIsAlive(row)) policyConnectionMark(row);
  } else if (connectionHas(row, CONNECTION_BALANCED)) balancedMarkServer(row);
  else if (!isHairpinRow(row)) connectionMarkServer(row);
  else if (connectionIsAlive(row)) hairpinMark(row);
}
