// The gateway's public checks. They need no token, so they answer even while the filers do not.

import { BASE } from './storage.js';

const PROBE_TIMEOUT_MS = 10_000;

/**
 * Returns the response whatever its status, or null unless a gateway answers.
 * @param {'healthz' | 'readyz'} check
 * @returns {Promise<Response | null>}
 */
export async function probe(check) {
  const options = { cache: /** @type {const} */ ('no-store'), signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) };
  const response = await fetch(new URL(check, BASE), options).catch(() => null);
  return response?.headers.has('X-Haystore-Gateway') ? response : null;
}
