// A chart of values over time. Its legend shows the values under the pointer, or else the latest ones.

import { html, useLayoutEffect, useRef, useState, useStore } from '../lib/preact.js';
import { theme } from '../lib/theme.js';

/**
 * @typedef {object} Series
 * @property {string} label
 * @property {string} color The name of a CSS colour token, such as `--series-1`.
 * @property {(number | null)[]} values One for each time, none negative. Null is a gap.
 * @property {boolean} [dashed]
 * @property {boolean} [fill]
 * @property {boolean} [bars] Draws a bar for each day instead of a line.
 */

/**
 * @typedef {object} ChartProps
 * @property {string} label
 * @property {number[]} times Unix seconds, ascending.
 * @property {Series[]} series
 * @property {(value: number) => string} format
 * @property {number} [height] In pixels, without the legend.
 * @property {boolean} [daily] Whether the times are days in UTC.
 */

const FONT = '11px Inter, system-ui, sans-serif';
const DAY_S = 86_400;
const DAY_STEPS_S = [1, 2, 7, 14, 30, 61, 91, 182, 365].map((days) => days * DAY_S);
const days = new Intl.DateTimeFormat(undefined, { month: 'short', day: 'numeric', timeZone: 'UTC' });
const minutes = new Intl.DateTimeFormat(undefined, { timeStyle: 'short' });
const seconds = new Intl.DateTimeFormat(undefined, { timeStyle: 'medium' });

/**
 * Returns a token's colour in the current theme, since a canvas cannot use CSS variables.
 * @type {(element: HTMLElement, token: string) => string}
 */
function resolve(element, token) {
  element.style.color = `var(${token})`;
  return getComputedStyle(element).color;
}

/**
 * Returns the top of the value axis. It and its half are round numbers in the unit that `format` uses.
 * @type {(max: number, format: ChartProps['format']) => number}
 */
function axisTop(max, format) {
  if (!(max > 2)) return 2;
  const unit = format(1024).includes('KiB') ? 1024 ** Math.max(0, Math.floor(Math.log2(max) / 10)) : 1;
  const power = 10 ** Math.floor(Math.log10(max / unit));
  const top = ([1, 2, 3, 4, 6, 8].map((step) => step * power).find((step) => step * unit >= max) ?? 10 * power) * unit;
  return top === 3 ? 4 : top;
}

/**
 * Returns the indices of the values that have no neighbour, which a line would not show.
 * @type {(values: Series['values']) => number[]}
 */
const isolated = (values) =>
  values.flatMap((value, n) => (value !== null && (values[n - 1] ?? values[n + 1] ?? null) === null ? [n] : []));

/** @type {(element: HTMLElement, props: { current: ChartProps }, onPoint: (index: number | null) => void) => object} */
function optionsOf(element, props, onPoint) {
  const { series, daily, height = 180 } = props.current;
  const margin = series.some(({ bars }) => bars) ? DAY_S / 2 : 0;
  const axis = { font: FONT, stroke: resolve(element, '--muted'), ticks: { show: false }, gap: 6 };
  /** @type {(plot: uPlot, min: number, max: number) => number[]} */
  const timeRange = (_, min, max) => [Math.min(min, max - (daily ? DAY_S : 60)) - margin, max + margin];
  /** @type {(plot: uPlot, min: number, max: number) => number[]} */
  const valueRange = (_, __, max) => [0, axisTop(max, props.current.format)];
  /** @type {(plot: uPlot, ticks: number[]) => string[]} */
  const timeLabels = (_, ticks) => ticks.map((time) => (daily ? days : minutes).format(time * 1000));
  /** @type {(plot: uPlot, axis: number, min: number, max: number) => number[]} */
  const valueTicks = (_, __, min, max) => [min, max / 2, max];
  /** @type {(plot: uPlot, ticks: number[]) => string[]} */
  const valueLabels = (_, ticks) => ticks.map((value) => props.current.format(value));
  /** @type {(plot: uPlot, labels: string[] | null) => number} */
  const valueWidth = (_, labels) => 10 + 6.5 * Math.max(2, ...(labels ?? []).map(({ length }) => length));
  /** @type {(plot: { cursor: { idx?: number | null } }) => void} */
  const setCursor = ({ cursor }) => onPoint(cursor.idx ?? null);
  const lines = series.map(({ color, dashed, fill, bars }, n) => {
    const stroke = resolve(element, color);
    if (bars) return { fill: stroke, width: 0, paths: uPlot.paths.bars({ size: [0.7, 56] }), points: { show: false } };
    return {
      stroke,
      width: dashed ? 1.25 : 1.75,
      dash: dashed ? [5, 5] : undefined,
      fill: fill ? stroke.replace(')', ', 0.12)') : undefined,
      points: { show: false, size: 5, fill: stroke, filter: () => isolated(props.current.series[n]?.values ?? []) },
    };
  });
  const incrs = daily ? DAY_STEPS_S : [60, 120, 300, 600, 1800, 3600, 21_600, DAY_S];
  const grid = { stroke: resolve(element, '--line'), width: 1 };
  return {
    width: element.clientWidth,
    height,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 7 } },
    scales: { x: { time: false, range: timeRange }, y: { range: valueRange } },
    axes: [
      { ...axis, size: 22, space: 64, incrs, values: timeLabels, grid: { show: false } },
      { ...axis, size: valueWidth, splits: valueTicks, values: valueLabels, grid },
    ],
    series: [{}, ...lines],
    hooks: { setCursor: [setCursor] },
  };
}

/** @type {(props: ChartProps) => View} */
export const Chart = (props) => {
  const { label, times, series, format, height, daily } = props;
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const plot = useRef(/** @type {uPlot | null} */ (null));
  const latest = useRef(props);
  latest.current = props;
  const [pointed, setPointed] = useState(/** @type {number | null} */ (null));
  const data = [times, ...series.map(({ values }) => values)];
  const looks = series.map(({ color, dashed, fill }) => [color, dashed, fill]).join();

  useLayoutEffect(() => {
    const parent = element.current;
    if (!parent) return;
    const created = (plot.current = new uPlot(optionsOf(parent, latest, setPointed), data, parent));
    const observer = new ResizeObserver(() => created.setSize({ width: parent.clientWidth, height: height ?? 180 }));
    observer.observe(parent);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [useStore(theme), looks, height, daily]);
  useLayoutEffect(() => plot.current?.setData(data), [times, series]);

  const index = Math.min(pointed ?? Infinity, times.length - 1);
  /** @type {(line: Series) => View} */
  const entry = ({ label, color, values, dashed }) => {
    const value = values[index];
    return html`<span class="legend-entry">
      <i class=${dashed ? 'swatch dashed' : 'swatch'} style=${{ color: `var(${color})` }} />${label}
      <strong>${typeof value === 'number' ? format(value) : '–'}</strong>
    </span>`;
  };
  const time = pointed !== null && index >= 0 && (daily ? days : seconds).format(times[index] * 1000);
  return html`
    <figure class="chart">
      <figcaption>${series.map(entry)}</figcaption>
      <div ref=${element} role="img" aria-label=${label} />
      ${time && html`<time>${time}</time>`}
    </figure>
  `;
};
