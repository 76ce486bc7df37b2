/** The parts of the daemon that a simulated host opens. program.ts bundles this file. */
export { RestartRequest } from '../../agent/cluster/enrolment/forget.ts';
export { openTapMtus } from '../../agent/cluster/peers/tap-mtus.ts';
export { OverlaydError } from '../../agent/platform/base/errors.ts';
export { taskFailures } from '../../agent/platform/base/serial-queue.ts';
export { loadConfig } from '../../agent/platform/config/load.ts';
export { ready } from '../../agent/platform/crypto/ed25519.ts';
export { FeatureStack } from '../../agent/platform/feature/stack.ts';
export { NO_DESCRIPTORS } from '../../agent/platform/io/tap/descriptor-store.ts';
export { BackgroundWriter } from '../../agent/platform/store/state-writer.ts';
export { openCluster, readCredentials } from '../../agent/run/layers/cluster.ts';
export { openCommands } from '../../agent/run/layers/commands.ts';
export { openOverlay } from '../../agent/run/layers/overlay.ts';
export { openPlatform } from '../../agent/run/layers/platform.ts';
export { openRuntimes, recoverRuntimes } from '../../agent/run/layers/runtimes.ts';
