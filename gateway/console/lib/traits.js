// Loads what applies to entries, beyond what a listing shows.

import { call } from './api.js';

/** The server's limit for one request. */
const PATHS_MAX = 200;

/** @typedef {Api.Traits & { path: string }} Traits The path passes through no link. */

/**
 * Loads the traits of a path, followed by those of some paths relative to it.
 * @param {string} path
 * @param {string[]} below
 * @param {AbortSignal} [signal]
 * @returns {Promise<Traits[]>}
 */
export async function loadTraits(path, below, signal) {
  /** @type {Api.Traits[]} */
  const found = [];
  for (let at = 0; at === 0 || at < below.length; at += PATHS_MAX) {
    const { traits } = await call('POST traits', { body: { path, below: below.slice(at, at + PATHS_MAX) }, signal });
    found.push(...traits.slice(at === 0 ? 0 : 1));
  }
  return ['', ...below].map((rest, index) => ({ ...found[index], path: path + rest }));
}
