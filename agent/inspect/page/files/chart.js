/** A line chart of a rate over the last minutes. The history is kept in the browser, not in the daemon. */
import { byId, element, setText } from './element.js';

const SVG = 'http://www.w3.org/2000/svg';
/** The chart's time span starts short and grows to this length. */
const SPAN_MS = 300_000;
const FIRST_SPAN_MS = 60_000;
const [WIDTH, HEIGHT] = [300, 48];

/** @typedef {{ atMs: number, value: number }} Point */

export class Chart {
  /** @type {Point[]} */
  #points = [];
  #now = element('strong');
  #detail = element('span', 'detail');
  #line = document.createElementNS(SVG, 'path');
  #area = document.createElementNS(SVG, 'path');
  #least;

  /**
   * @param {string} id
   * @param {number} least The minimum value at the top of the chart, so that a negligible rate looks flat.
   */
  constructor(id, least) {
    this.#least = least;
    const picture = document.createElementNS(SVG, 'svg');
    picture.setAttribute('viewBox', `0 0 ${WIDTH} ${HEIGHT}`);
    picture.setAttribute('preserveAspectRatio', 'none');
    picture.setAttribute('aria-hidden', 'true');
    this.#area.setAttribute('class', 'area');
    this.#line.setAttribute('class', 'line');
    picture.append(this.#area, this.#line);
    byId(id).append(element('p', '', this.#now, ' ', this.#detail), picture);
  }

  /**
   * @param {Point} point
   * @param {string} text
   * @param {string} detail
   */
  add(point, text, detail) {
    setText(this.#now, text);
    setText(this.#detail, detail);
    this.#points = [...this.#points.filter(({ atMs }) => point.atMs - atMs <= SPAN_MS), point];
    const spanMs = Math.max(FIRST_SPAN_MS, point.atMs - (this.#points[0]?.atMs ?? 0));
    const top = Math.max(this.#least, ...this.#points.map(({ value }) => value)) * 1.1;
    const places = this.#points.map(({ atMs, value }) => {
      const x = WIDTH * (1 - (point.atMs - atMs) / spanMs);
      return `${x.toFixed(1)} ${(HEIGHT * (1 - value / top)).toFixed(1)}`;
    });
    const [first = ''] = places[0]?.split(' ') ?? [];
    this.#line.setAttribute('d', `M${places.join('L')}`);
    this.#area.setAttribute('d', `M${first} ${HEIGHT}L${places.join('L')}L${WIDTH} ${HEIGHT}Z`);
  }
}
