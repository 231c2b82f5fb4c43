// Texts about the async calls of a function. weir omits progress if there are none, and retries if none waits for a retry.

/** @typedef {{queued: number, running: number, retrying: number, dead: number, perSecond: number, secondsLeft?: number, heldToRate?: string}} Progress */
/** @typedef {{waiting: number, perSecond: number, slowed?: string, until?: string, why?: string, advice?: string}} Retries */

/** @type {(seconds: number) => string} */
function roughDuration(seconds) {
  const minutes = Math.floor(seconds / 60);
  if (minutes >= 60) return `${Math.floor(minutes / 60)}h${minutes % 60}m`;
  return `${minutes ? `${minutes}m` : ''}${seconds % 60}s`;
}

/**
 * @param {Progress} [progress]
 * @returns {{label: string, text?: string}[]}
 */
export function progressFacts(progress) {
  if (!progress) return [];
  const { queued, running, retrying, dead, perSecond, secondsLeft, heldToRate } = progress;
  const counts = Object.entries({ queued, running, retrying, dead }).map(([state, n]) => `${n.toLocaleString('en')} ${state}`);
  return [
    { label: 'Async calls', text: counts.join(', ') },
    { label: 'Rate', text: perSecond ? `${perSecond} calls end per second` : undefined },
    { label: 'Held back', text: heldToRate && `to ${heldToRate} by weir/async-rate` },
    { label: 'Time left', text: secondsLeft ? `about ${roughDuration(secondsLeft)}` : undefined },
  ];
}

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
