// Live charts of requests, latency and errors.

import { Badge } from '../../components/basics.js';
import { Chart } from '../../components/chart.js';
import { Card } from '../../components/layout.js';
import { loaded } from '../../components/states.js';
import { formatCount, formatDuration } from '../../lib/format.js';
import { html, useEffect, useState, useStore } from '../../lib/preact.js';
import { ROUTES, traffic, watchTraffic } from '../../lib/traffic.js';

/** @typedef {import('../../lib/traffic.js').Point} Point */

const HEIGHT_PX = 128;
const NAMES = Object.keys(ROUTES);
const READS = NAMES.filter((name) => !ROUTES[name].writes);
const WRITES = NAMES.filter((name) => ROUTES[name].writes);

/** @type {(rate: number) => string} */
const formatRate = (rate) => formatCount(Number(rate.toFixed(rate < 10 ? 1 : 0)));

/** @type {(points: Point[], names: string[], field: 'requests' | 'clientErrors' | 'serverErrors') => (number | null)[]} */
const sums = (points, names, field) =>
  points.map(({ routes }) => (routes ? names.reduce((sum, name) => sum + routes[name][field], 0) : null));

/** @type {(points: Point[]) => string} */
function busiestRoute(points) {
  const totals = NAMES.map((name) => points.reduce((sum, { routes }) => sum + (routes?.[name].requests ?? 0), 0));
  return NAMES[totals.indexOf(Math.max(...totals))];
}

/** @type {(props: { points: Point[] }) => View} */
const Charts = ({ points }) => {
  const [chosen, setChosen] = useState('');
  const route = chosen || busiestRoute(points);
  const times = points.map(({ time }) => time);
  const timings = points.map(({ routes }) => routes?.[route]);
  const requests = [
    { label: 'Reads', color: '--series-1', values: sums(points, READS, 'requests'), fill: true },
    { label: 'Writes', color: '--series-2', values: sums(points, WRITES, 'requests'), fill: true },
  ];
  const latency = [
    { label: 'Median', color: '--series-1', values: timings.map((timing) => timing?.medianMs ?? null), fill: true },
    { label: '99th percentile', color: '--series-3', values: timings.map((timing) => timing?.p99Ms ?? null) },
  ];
  const errors = [
    { label: 'Client (4xx)', color: '--series-4', values: sums(points, NAMES, 'clientErrors') },
    { label: 'Server (5xx)', color: '--bad', values: sums(points, NAMES, 'serverErrors'), fill: true },
  ];
  /** @type {(event: On<HTMLSelectElement>) => void} */
  const choose = ({ currentTarget }) => setChosen(currentTarget.value);
  const select = html`<select aria-label="Kind of request whose latency is shown" value=${route} onChange=${choose}>
    ${NAMES.map((name) => html`<option value=${name}>${ROUTES[name].title}</option>`)}
  </select>`;
  /** @type {(title: string, series: object[], format: (value: number) => string, control?: View) => View} */
  const panel = (title, series, format, control) => html`
    <div>
      <header class="line spread">
        <h3>${title}</h3>
        ${control}
      </header>
      <${Chart} label=${title} times=${times} series=${series} format=${format} height=${HEIGHT_PX} />
    </div>
  `;
  return html`
    <div class="traffic">
      ${panel('Requests per second', requests, formatRate)} ${panel('Latency', latency, formatDuration, select)}
      ${panel('Errors per second', errors, formatRate)}
    </div>
  `;
};

/** @type {() => View} */
export const Traffic = () => {
  const { points, error } = useStore(traffic);
  useEffect(watchTraffic, []);
  const description =
    'File requests to this gateway. Latency is the time until a response starts, over the last minute.';
  const live = points.at(-1)?.routes && html`<${Badge} tone="good">Live<//>`;
  const query = { data: points.length > 0 ? points : undefined, error };
  return html`
    <${Card} title="Traffic" description=${description} actions=${live}>
      <div class="traffic-area">${loaded(query, () => html`<${Charts} points=${points} />`)}</div>
    <//>
  `;
};
