// A tenant's usage against its quota, now and over time.

import { Button, Choice, Meter, Notice } from '../components/basics.js';
import { Chart } from '../components/chart.js';
import { openDialog } from '../components/dialog.js';
import { Card, Page, Stat } from '../components/layout.js';
import { Empty, loaded } from '../components/states.js';
import { call } from '../lib/api.js';
import { formatCount, formatLikeLimit, formatPercent, plural } from '../lib/format.js';
import { html, useState } from '../lib/preact.js';
import { useQuery } from '../lib/query.js';
import { me } from '../lib/session.js';
import { QuotaDialog } from './account/quota-dialog.js';
import { bytesOf, countsDistinct, filesOf, isAtHardLimit, objectsOf } from './account/quota.js';
import { RateLimits } from './account/rate-limits.js';
import { useTenant } from './account/tenant-picker.js';

const DAY_S = 86_400;
const RELOAD_MS = 15_000;
const RANGES = ['7', '30', '90'].map((days) => [days, `${days} days`]);
/** A limit that exceeds the highest usage by more than this factor would flatten the bars, and is not drawn. */
const HEADROOM_MAX = 5;
const DAYS_SHOWN_MIN = 7;
const dates = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeZone: 'UTC' });

/**
 * @type {(props: { label: string, used: number, hard: number | null, soft: number | null,
 *   format: (value: number, limit?: number | null) => string, detail: string }) => View}
 */
const Allowance = ({ label, used, hard, soft, format, detail }) => {
  const limit = hard ?? soft;
  const value = html`${format(used, limit)}${hard !== null && html` <span class="of-limit">of ${format(hard)}</span>`}`;
  const isOverSoft = soft !== null && used > soft && (hard === null || used < 0.95 * hard);
  const limits = [
    hard === null ? 'No hard limit' : hard > 0 && `${formatPercent(used / hard)} used`,
    soft !== null && `soft limit ${format(soft)}`,
  ];
  return html`
    <${Stat} label=${label} value=${value}>
      ${
        limit !== null &&
        html`<${Meter} label=${label} value=${used} max=${limit} tone=${isOverSoft ? 'warn' : undefined} />`
      }
      <div class="row spread"><small>${limits.filter(Boolean).join(', ')}</small><small>${detail}</small></div>
    <//>
  `;
};

/** @type {(usage: Api.Usage) => View} */
function summary(usage) {
  const { uploading_bytes: uploading, directories, mounts, quota } = usage;
  const counts = [plural(filesOf(usage), 'file'), plural(directories, 'folder')];
  if (mounts) counts.push(plural(mounts, 'shared namespace'));
  // The server's own warnings give sizes in bytes, which are hard to read.
  const warnings = [
    bytesOf(usage) > (quota.soft_bytes ?? Infinity) &&
      `Storage is over its soft limit of ${formatLikeLimit(quota.soft_bytes)}.`,
    objectsOf(usage) > (quota.soft_objects ?? Infinity) &&
      `The number of objects is over its soft limit of ${formatCount(quota.soft_objects)}.`,
  ].filter(Boolean);
  return html`
    ${
      isAtHardLimit(usage) &&
      html`<${Notice} tone="bad">A hard limit is reached. Delete files or raise the quota to store more.<//>`
    }
    ${warnings.map((text) => html`<${Notice} tone="warn">${text}<//>`)}
    <div class="columns">
      <${Allowance}
        label="Storage"
        used=${bytesOf(usage)}
        hard=${quota.hard_bytes}
        soft=${quota.soft_bytes}
        format=${formatLikeLimit}
        detail=${uploading > 0 && `Includes ${formatLikeLimit(uploading, quota.hard_bytes)} being uploaded`}
      />
      <${Allowance}
        label="Objects"
        used=${objectsOf(usage)}
        hard=${quota.hard_objects}
        soft=${quota.soft_objects}
        format=${formatCount}
        detail=${counts.join(', ')}
      />
    </div>
  `;
}

/** @type {(report: Api.UsageReport, usage: Api.Usage) => View} */
function usageChart({ from, to, days }, usage) {
  const { quota } = usage;
  const peak = Math.max(0, ...days.map((day) => day.bytes));
  if (peak === 0) return html`<${Empty} icon="chart-area" title="Nothing stored in this period" />`;
  /** @type {(day: string) => number} */
  const seconds = (day) => Date.parse(day) / 1000;
  // The time axis of a new tenant is shortened, so that its few days are not squeezed against the edge.
  const [first, last] = [seconds(days[0].day), seconds(to)];
  const start = Math.min(first, last - (DAYS_SHOWN_MIN - 1) * DAY_S);
  const times = Array.from({ length: (last - start) / DAY_S + 1 }, (_, index) => start + index * DAY_S);
  const bytes = new Map(days.map((day) => [seconds(day.day), day.bytes]));
  const lines = [
    { label: 'Hard limit', color: '--bad', limit: quota.hard_bytes },
    { label: 'Soft limit', color: '--series-4', limit: quota.soft_bytes },
  ];
  // The report has full sizes, to which a limit on distinct data does not apply.
  const limits = (countsDistinct(usage) ? [] : lines).flatMap(({ limit, ...line }) =>
    limit === null ? [] : [{ ...line, limit, fits: limit <= peak * HEADROOM_MAX }],
  );
  const values = times.map((time) => bytes.get(time) ?? null);
  const series = [
    { label: 'Stored', color: '--series-1', bars: true, values },
    ...limits
      .filter(({ fits }) => fits)
      .map(({ label, color, limit }) => ({ label, color, dashed: true, values: times.map(() => limit) })),
  ];
  const hidden = limits
    .filter(({ fits }) => !fits)
    .map(({ label, limit }) => `${label.toLowerCase()} ${formatLikeLimit(limit)}`);
  /** @type {(value: number) => string} */
  const format = (value) => formatLikeLimit(value, quota.hard_bytes ?? quota.soft_bytes);
  const notes = [
    countsDistinct(usage) && 'This chart counts every file in full, so it can exceed the quota.',
    first > seconds(from) && `No usage was recorded before ${dates.format(first * 1000)}.`,
    hidden.length > 0 && `Above the range of this chart: ${hidden.join(', ')}.`,
  ].filter(Boolean);
  return html`
    <${Chart} label="Stored bytes per day" times=${times} series=${series} format=${format} height=${280} daily />
    ${notes.length > 0 && html`<small>${notes.join(' ')}</small>`}
  `;
}

/** @type {(props: { usage: Api.Usage, days: string, onDays: (days: string) => void }) => View} */
const History = ({ usage, days, onDays }) => {
  const { tenant } = usage;
  const report = useQuery(
    (signal) => {
      const from = new Date(Date.now() - (Number(days) - 1) * DAY_S * 1000).toISOString().slice(0, 10);
      return call('GET usage/report', { query: { tenant, from }, signal });
    },
    [tenant, days],
    RELOAD_MS,
  );
  const ranges = html`<${Choice} label="Period" options=${RANGES} value=${days} onChange=${onDays} />`;
  return html`
    <${Card} title="Storage over time" description="At the end of each day in UTC." actions=${ranges}>
      ${loaded(report, (data) => usageChart(data, usage))}
    <//>
  `;
};

/** @type {(usage: Api.Usage) => string} */
function describeCounting(usage) {
  if (!countsDistinct(usage)) return 'Files count at their full size, before deduplication.';
  const full = formatLikeLimit(usage.logical_bytes, usage.quota.hard_bytes);
  return `The quota counts distinct data: each stored copy once. The full size is ${full}.`;
}

/** @type {() => View} */
export const Usage = () => {
  const [tenant, picker] = useTenant();
  const [days, setDays] = useState('30');
  const { administrator, access } = me();
  const query = useQuery(
    (signal) =>
      administrator ? call('GET tenants/{tenant}', { params: { tenant }, signal }) : call('GET usage', { signal }),
    [tenant],
    RELOAD_MS,
  );
  const edit = () => openDialog(html`<${QuotaDialog} tenant=${query.data} />`);
  const actions =
    administrator &&
    html`${picker}
    ${access !== 'read' && html`<${Button} icon="gauge" disabled=${!query.data} onClick=${edit}>Edit quota<//>`}`;
  /** @type {(usage: Api.Usage) => View} */
  const show = (usage) => html`
    ${summary(usage)}
    <${History} usage=${usage} days=${days} onDays=${setDays} />
    ${administrator && html`<${RateLimits} tenant=${usage} />`}
  `;
  return html`
    <${Page} title="Usage" description=${query.data && describeCounting(query.data)} actions=${actions}>
      ${loaded(query, show)}
    <//>
  `;
};
