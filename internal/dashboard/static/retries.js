// Texts about the async calls that wait for a retry. weir omits retries if none does.

/** @typedef {{waiting: number, perSecond: number, slowed?: string, until?: string, why?: string, advice?: string}} Retries */

/** @type {(calls: number) => string} */
const waitingForRetry = calls => `${calls.toLocaleString('en')} ${calls === 1 ? 'call waits' : 'calls wait'} for a retry`;

/**
 * retriesHint is for the table of all functions.
 * @param {Retries} [retries]
 * @returns {string}
 */
export function retriesHint(retries) {
  if (!retries) return '';
  return waitingForRetry(retries.waiting) + (retries.slowed ? ` (${retries.slowed})` : '');
}

/**
 * @param {Retries | undefined} retries
 * @param {(text: string) => string} time formats a time
 * @returns {{label: string, text?: string, isProblem?: boolean}[]}
 */
export function retriesFacts(retries, time) {
  if (!retries) return [];
  const { waiting, perSecond, until, why, advice } = retries;
  return [
    { label: 'Retries', text: `${waitingForRetry(waiting)}; ${perSecond} start per second` },
    { label: 'Retries slowed', text: why, isProblem: true },
    { label: 'Stops waiting', text: until && `${time(until)}; then failing calls become dead letters` },
    { label: 'What to do', text: advice },
  ];
}
