// Turns the cluster's status into a list of findings, each with its next step.

import { formatBytes, formatCount, formatDuration, formatLikeLimit, plural } from '../../lib/format.js';
import { bytesOf, objectsOf } from '../account/quota.js';
import { drainedAdvice, holdsOnlyIndex, serverName } from '../cluster/common.js';
import { GUIDES } from './guides.js';

/**
 * @typedef {object} Finding
 * @property {import('../../components/basics.js').Tone} tone
 * @property {string} title
 * @property {string[]} [details] Its causes or effects.
 * @property {string} [advice]
 * @property {{ done: number, total: number }} [progress] In bytes.
 * @property {'servers' | 'jobs' | 'tenants' | 'lost' | 'repair' | import('./guides.js').Guide} action A view, or a dialog.
 */

/** @type {Finding['tone'][]} */
const SEVERITY = ['bad', 'warn', 'info'];
/** The share of a disk or a hard quota from which it counts as nearly full. */
const NEARLY_FULL = 0.9;

/** @type {(maintenance: Api.MaintenanceStatus | null) => Pick<Finding, 'advice' | 'progress' | 'action'>} */
function repairStep(maintenance) {
  if (!maintenance) return { advice: 'The progress of repair is not available.', action: 'servers' };
  const { automatic, running, waiting, problem, starts_in_ms: startsInMs } = maintenance.repair;
  const { done_bytes: done, remaining_bytes: remaining } = maintenance.repair;
  if (running > 0) {
    const counts = `Repair is in progress: ${formatCount(running)} running, ${formatCount(waiting)} waiting`;
    const advice = `${counts}, ${formatBytes(remaining)} left to copy${problem ? `; ${problem}` : ''}`;
    return { advice, progress: { done, total: done + remaining }, action: 'jobs' };
  }
  if (problem) return { advice: `Repair is waiting: ${problem}`, action: 'repair' };
  if (!automatic) return { advice: 'Automatic repair is off, so start the repair yourself.', action: 'repair' };
  if (startsInMs === null) return { advice: 'Repair starts automatically.', action: 'repair' };
  return { advice: `Repair starts in ${formatDuration(startsInMs)} unless the server returns.`, action: 'repair' };
}

/** @type {(outage: Api.Outage, status: Api.Status) => Finding} */
function ofOutage({ reason: title, effects, next_step: advice }, { health, volumes, maintenance }) {
  const repair = volumes?.lacking_copies ? repairStep(maintenance) : undefined;
  const details = repair?.advice ? [...effects, repair.advice] : effects;
  const tone = health === 'critical' ? 'bad' : 'warn';
  return { tone, title, details, advice, progress: repair?.progress, action: 'servers' };
}

/**
 * The reasons are the server's own words. One that is not recognised is still shown.
 * @type {(title: string, status: Api.Status) => Finding}
 */
function ofReason(title, { maintenance, backups, health }) {
  const [, role, cause] = /^(\S+) not ready: (.+)$/s.exec(title) ?? [];
  if (role) {
    const isAboutQuorum = ['master', 'filer'].includes(role) && !cause.includes('volume server');
    const action = /is full|free space/.test(cause) ? GUIDES.space : isAboutQuorum ? GUIDES.quorum : 'servers';
    return { tone: 'bad', title: `The ${role.replace('-', ' ')} is not ready`, advice: cause, action };
  }
  if (title.startsWith('some data is unreadable')) {
    const advice = 'The warnings below give the cause.';
    return { tone: 'bad', title: 'Some data is unreadable', advice, action: GUIDES.unreadable };
  }
  if (title.includes('the off-site copy')) return ofWarning(title);
  if (title.endsWith('under-replicated')) return { tone: 'warn', title, ...repairStep(maintenance) };
  if (/not (reporting|available)$/.test(title)) {
    const advice = 'Check the process, its machine and the network. Replace a server that is permanently lost.';
    return { tone: 'warn', title, advice, action: 'servers' };
  }
  if (title.endsWith('is overdue')) {
    const advice = backups?.problem ? `The last attempt failed: ${backups.problem}` : 'Take a backup now.';
    return { tone: 'warn', title, advice, action: GUIDES.overdue };
  }
  if (title.includes('not checked all volumes')) {
    return { tone: 'warn', title, advice: 'This is normal just after a master has started.', action: 'servers' };
  }
  return { tone: health === 'critical' ? 'bad' : 'warn', title, action: 'servers' };
}

/**
 * The server's warnings give their next step after the first sentence or clause.
 * @type {(warning: string) => Finding}
 */
function ofWarning(warning) {
  const [, title = warning, advice] = /^(.+?)[.;] (.+)$/s.exec(warning) ?? [];
  if (title.includes('the off-site copy')) return { tone: 'warn', title, advice, action: GUIDES.offsite };
  return {
    tone: 'warn',
    title,
    advice,
    action: warning.includes('hay lost')
      ? 'lost'
      : /unreadable|cannot be read/.test(warning)
        ? GUIDES.unreadable
        : 'servers',
  };
}

/**
 * A risk describes a failure that has not happened, so no guide to recovery applies.
 * @type {(risk: string) => Finding}
 */
const ofRisk = (risk) => ({ ...ofWarning(risk), action: 'servers' });

/** @type {(node: Api.Node) => Finding[]} */
function ofServer({ address, alive, tier, no_new_volumes: reason, free_bytes: free, total_bytes: total }) {
  // A drain has a finding of its own.
  if (!alive || /drained|retired/.test(reason ?? '')) return [];
  const advice = `${formatBytes(free)} is free for volumes. Add a server, enlarge the disk or delete files.`;
  if (reason?.includes('free space'))
    return [{ tone: 'warn', title: `${serverName(address)} is out of disk space`, advice, action: GUIDES.space }];
  if (reason)
    return [{ tone: 'warn', title: `${serverName(address)} gets no new volumes`, advice: reason, action: 'servers' }];
  if (holdsOnlyIndex(tier) || free === null || !total || free > total * (1 - NEARLY_FULL)) return [];
  return [{ tone: 'warn', title: `${serverName(address)} is low on disk space`, advice, action: GUIDES.space }];
}

/** @type {(usage: Api.Usage) => Finding[]} */
function ofTenant(usage) {
  const { name, quota } = usage;
  /** @type {[number, number | null, number | null, typeof formatLikeLimit, string][]} */
  const limits = [
    [bytesOf(usage), quota.hard_bytes, quota.soft_bytes, formatLikeLimit, ''],
    [objectsOf(usage), quota.hard_objects, quota.soft_objects, formatCount, ' files and folders'],
  ];
  return limits.flatMap(([used, hard, soft, format, unit]) => {
    /** @type {(state: string, limit: number) => Finding[]} */
    const finding = (state, limit) => {
      const advice = `It uses ${format(used, limit)} of ${format(limit)}${unit}. Raise the quota or delete files.`;
      return [{ tone: 'warn', title: `Tenant ${name} ${state}`, advice, action: 'tenants' }];
    };
    if (hard !== null && used > 0 && used >= hard) return finding('has reached its quota', hard);
    if (soft !== null && used > soft) return finding('is over its soft quota', soft);
    return hard !== null && used > hard * NEARLY_FULL ? finding('is close to its quota', hard) : [];
  });
}

/** @type {(maintenance: Api.MaintenanceStatus, nodes: Api.Node[]) => Finding[]} */
function ofMaintenance({ window: { remaining_ms: remainingMs }, drains, balancing }, nodes) {
  /** @type {Finding[]} */
  const findings = drains.map(({ node, address, volumes, bytes, problem }) => {
    const left = `It still holds ${plural(volumes, 'volume')} (${formatBytes(bytes)})`;
    return {
      tone: problem ? 'warn' : 'info',
      title: `${serverName(address)} is ${volumes > 0 ? 'being drained' : 'drained'}`,
      advice: volumes > 0 ? `${left}${problem ? `; ${problem}` : ''}` : drainedAdvice(node, nodes),
      action: 'servers',
    };
  });
  if (remainingMs !== null) {
    const advice = `Absent servers are not replaced for another ${formatDuration(remainingMs)}.`;
    findings.push({ tone: 'info', title: 'A maintenance window is open', advice, action: 'servers' });
  }
  if (balancing) findings.push({ tone: 'info', title: 'Volumes are being balanced', action: 'jobs' });
  return findings;
}

/** @type {(backups: Api.BackupStatus, hasOffsiteCopy: boolean) => Finding[]} */
function ofBackups({ every_s: everyS, newest_age_s: ageS, overdue, problem }, hasOffsiteCopy) {
  if (overdue) return [];
  if (problem)
    return [{ tone: 'warn', title: 'The last metadata backup failed', advice: problem, action: GUIDES.overdue }];
  if (everyS !== null || hasOffsiteCopy) return [];
  const advice =
    ageS === null
      ? 'There is no backup, and stored data cannot be mapped back to files without the metadata.'
      : `The newest backup was taken ${formatDuration(ageS * 1000)} ago.`;
  return [{ tone: 'info', title: 'Metadata backups are not scheduled', advice, action: GUIDES.backups }];
}

/** @type {(status: Api.Status) => Finding[]} */
function ofMetadata({ filer, masters, filers, outage }) {
  const problems = [
    ['Garbage collection is blocked', filer?.garbage.problem],
    ['Small files cannot be packed into volumes', filer?.staging.problem],
    ['Merging of duplicates failed', filer?.merger.problem],
  ];
  // An absent voter is among the server's reasons.
  const learners = [...(masters ?? []), ...(filers ?? [])].filter(
    ({ voter, address }) => !voter && !outage?.addresses.includes(address),
  );
  problems.push(...learners.map(({ address, problem }) => [`Server ${address} is not responding`, problem]));
  return problems.flatMap(([title, advice]) =>
    title && advice && !outage?.symptoms.includes(advice) ? [{ tone: 'warn', title, advice, action: 'servers' }] : [],
  );
}

/**
 * Returns the findings, most severe first.
 * @param {Api.Status} status
 * @param {Api.Usage[]} usages
 * @returns {Finding[]}
 */
export function findingsOf(status, usages) {
  // Findings replace the server's own warnings about these tenants.
  const ids = new Set(usages.map(({ tenant }) => tenant));
  const tenants = status.filer?.tenants.filter(({ tenant }) => ids.has(tenant)) ?? [];
  const ofQuotas = new Set(tenants.flatMap(({ warnings }) => warnings));
  const { outage, survival } = status;
  const reasons = status.health_reasons.filter((reason) => reason !== outage?.reason);
  const warnings = (status.warnings ?? []).filter((warning) => !ofQuotas.has(warning));
  return [
    ...(outage ? [ofOutage(outage, status)] : []),
    ...reasons.map((reason) => ofReason(reason, status)),
    ...warnings.map((warning) => (survival?.risks.includes(warning) ? ofRisk(warning) : ofWarning(warning))),
    ...(status.nodes ?? []).flatMap(ofServer),
    ...ofMetadata(status),
    ...usages.flatMap(ofTenant),
    ...(status.maintenance ? ofMaintenance(status.maintenance, status.nodes ?? []) : []),
    ...(status.backups ? ofBackups(status.backups, Boolean(status.offsite?.url)) : []),
  ].sort((a, b) => SEVERITY.indexOf(a.tone) - SEVERITY.indexOf(b.tone));
}
