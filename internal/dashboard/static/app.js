// The dashboard reads the state of weir once a second, and changes only the elements that differ, so that
// focus and selected text stay. Texts from weir are never parsed as HTML.
import { exclusively } from './clicks.js';

const refreshInterval = 1000; // ms
const requestTimeout = 15000; // ms
const functionsPerPage = 50;
const callsPerPage = 10;
const graphSeconds = 120;
const maxUnfoldedLines = 8;

const $ = (selector, parent = document) => parent.querySelector(selector);
const selectedName = () => location.hash.slice(1).replace(/[^\w.-]/g, '');
const numbers = new Intl.NumberFormat('en', { maximumFractionDigits: 1 });
const number = value => (value === undefined ? '?' : numbers.format(value));
const times = new Intl.DateTimeFormat(undefined, { month: 'short', day: 'numeric', hour: 'numeric', minute: 'numeric', second: 'numeric' });
const time = text => times.format(new Date(text));
const join = (separator, ...parts) => parts.filter(Boolean).join(separator);

let overview = { functions: [] };
let page = 0;

const selectedFunction = () => overview.functions.find(f => f.name === selectedName());

// Requests

async function request(method, path, body) {
  // fetch rejects a relative URL if the address of the page contains the password.
  const response = await fetch(new URL(path, location.origin + location.pathname), {
    method,
    headers: { 'X-Weir-Dashboard': '1' },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(requestTimeout),
  });
  const text = await response.text();
  if (response.status === 401) throw Object.assign(new Error('Your password or key is no longer valid. Reload this page to log in again.'), { status: 401 });
  if (!response.ok) throw Object.assign(new Error(text.trim() || `status ${response.status}`), { status: response.status });
  return method === 'GET' ? JSON.parse(text) : undefined;
}

// poll shows the response for path() every second while the page is visible and path() is not empty.
// It returns a function that does so at once.
function poll(path, show, showError) {
  let timer;
  let latest = 0;
  return async function refresh() {
    clearTimeout(timer);
    const own = ++latest;
    try {
      const response = !document.hidden && path() && (await request('GET', path()));
      if (response && own === latest) show(response);
    } catch (error) {
      if (own === latest) showError(error);
    }
    if (own === latest) timer = setTimeout(refresh, refreshInterval);
  };
}

let messageTimer;

// change sends a request, and tells the user the result. It returns when the page shows the new state.
async function change(done, method, path, body) {
  const error = await request(method, path, body).catch(error => error);
  setText($('#message'), error ? `Failed: ${error.message}` : done, error);
  clearTimeout(messageTimer);
  messageTimer = setTimeout(() => setText($('#message'), ''), error ? 20000 : 6000);
  await refreshAll();
}

// Elements

function setText(element, text, isProblem = false) {
  if (element.textContent !== text) element.textContent = text;
  element.classList.toggle('problem', Boolean(isProblem));
}

// setChildren gives parent one copy of a template for each item. An item keeps its element, by its key.
function setChildren(parent, template, items, update) {
  const focused = document.activeElement;
  const keys = new Set(items.map(item => item.key));
  const existing = new Map([...parent.children].map(child => [child.dataset.key, child]));
  for (const [key, child] of existing) if (!keys.has(key)) child.remove();
  items.forEach((item, i) => {
    const child = existing.get(item.key) ?? $(template).content.firstElementChild.cloneNode(true);
    child.dataset.key = item.key;
    if (parent.children[i] !== child) parent.insertBefore(child, parent.children[i] ?? null);
    update(child, item);
  });
  if (document.activeElement === focused) return;
  // The focus of a removed item goes to the heading. On the next item's button, a held key would act again.
  (focused.isConnected ? focused : $('h2', parent.closest('section'))).focus({ preventScroll: true });
}

/**
 * setOutput shows the output of a program in parts that fold. Long ones begin folded, unless isCause.
 * @param {Element} parent
 * @param {{source: string, text?: string}[]} parts
 * @param {boolean} [isCause]
 */
function setOutput(parent, parts, isCause = false) {
  setChildren(parent, '#output-part', parts.filter(part => part.text).map(part => ({ ...part, key: part.source })), (fold, { source, text }) => {
    const lines = text.split('\n').length;
    if (!$('pre', fold).textContent) fold.open = isCause || lines <= maxUnfoldedLines; // later the reader decides
    setText($('summary', fold), lines > 1 ? `${source}, ${lines} lines` : source);
    setText($('pre', fold), text);
  });
}

// setList shows items of the form {key, title, summary, text, output, tooltip, isProblem, buttons: {label: onclick}}.
function setList(list, items) {
  setChildren(list, '#item', items, (element, item) => {
    element.title = item.tooltip ?? '';
    setText($('b', element), item.title);
    setText($('span', element), item.summary ?? '');
    setText($('small', element), item.text, item.isProblem);
    setOutput($('.output', element), item.output ?? []);
    if ($('button', element)) return;
    for (const [textContent, onclick] of Object.entries(item.buttons ?? {})) {
      $('.buttons', element).append(Object.assign(document.createElement('button'), { textContent, onclick }));
    }
  });
}

/**
 * setFacts shows those labelled rows that have a text.
 * @param {Element} list
 * @param {{label: string, text?: string | 0, isProblem?: boolean}[]} facts
 */
function setFacts(list, facts) {
  setChildren(list, '#fact', facts.filter(fact => fact.text).map(fact => ({ ...fact, key: fact.label })), (row, fact) => {
    setText($('dt', row), fact.label);
    setText($('dd', row), fact.text, fact.isProblem);
  });
}

// All functions

/**
 * failedShare returns a percentage. 0% means none, and 100% all.
 * @param {{requests: number, failed: number}} [failures]
 * @returns {string}
 */
function failedShare(failures) {
  if (!failures) return '–';
  const percent = Math.floor((100 * failures.failed) / failures.requests);
  return failures.failed > 0 && percent === 0 ? '<1%' : `${percent}%`;
}

/** @type {(bytes: number) => string} */
const mebibytes = bytes => `${number(Math.ceil(bytes / 2 ** 20))} MiB`;

/**
 * @param {{usedBytes: number, needBytes: number, earlySleeps: number}} memory
 * @returns {{label: string, text: string | 0}[]}
 */
function memoryFacts({ usedBytes, needBytes, earlySleeps }) {
  const sizes = join('; ', `${mebibytes(usedBytes)} in use`, needBytes && `a replica needs ${mebibytes(needBytes)}`);
  const sleeps = `${number(earlySleeps)} ${earlySleeps === 1 ? 'time' : 'times'}`;
  return [
    { label: 'Memory', text: (usedBytes || needBytes) && sizes },
    { label: 'Slept early', text: earlySleeps && `${sleeps} to make room for others` },
  ];
}

function memoryWaitDetails({ at, idleBytes, requestBytes }) {
  const need = requestBytes && `a replica uses ${mebibytes(idleBytes)} when idle, and a request needs up to ${mebibytes(requestBytes)}`;
  return join('; ', time(at), need);
}

// countHeldAsWaiting changes a function or a sample, whose running includes the requests that pods hold.
function countHeldAsWaiting(load) {
  if (!load.held) return;
  load.running -= load.held;
  load.waiting += load.held;
}

// problemRank puts the functions in trouble first. Among equals, those that lack replicas precede those with the most failures.
function problemRank(f) {
  const moreThanAnyCount = 2 ** 40;
  const urgent = f.ready < f.replicas || f.async?.retries?.slowed;
  const rank = urgent ? moreThanAnyCount : Math.max(f.rejected ?? 0, f.failures?.failed ?? 0);
  return f.health ? rank + 2 * moreThanAnyCount : rank;
}

const ranks = {
  name: () => 0,
  load: f => f.running + f.waiting + f.backlog || 0,
  problems: problemRank,
};

function showFunctions() {
  const all = overview.functions;
  const sum = field => number(all.reduce((total, f) => total + (f[field] ?? 0), 0));
  const memory = all.reduce((total, f) => total + (f.memory?.usedBytes ?? 0), 0);
  $('#list').classList.toggle('with-memory', all.some(f => f.memory));
  setText($('#totals'), `Functions: ${all.length} · scaled to zero: ${all.filter(f => f.replicas === 0).length} · ` +
    `ready replicas: ${sum('ready')} · running: ${sum('running')} · waiting: ${sum('waiting')} · ` +
    `with failures: ${all.filter(f => f.failures?.failed).length}` + (memory ? ` · memory: ${mebibytes(memory)}` : ''));
  const troubled = all.filter(f => f.health).length;
  setText($('#troubled'), troubled ? `${troubled} in trouble` : '');
  $('#troubled').hidden = !troubled;

  const filter = $('#filter').value.trim().toLowerCase();
  const rank = ranks[$('#order').value];
  const found = all.filter(f => f.name.includes(filter)).sort((a, b) => rank(b) - rank(a) || (a.name < b.name ? -1 : 1));
  page = Math.max(0, Math.min(page, Math.ceil(found.length / functionsPerPage) - 1));
  const first = page * functionsPerPage;
  const shown = found.slice(first, first + functionsPerPage);
  setChildren($('#functions'), '#function', shown.map(f => ({ ...f, key: f.name })), (row, f) => {
    row.classList.toggle('selected', f.name === selectedName());
    row.classList.toggle('trouble', Boolean(f.health));
    setText($('.badge', row), f.health?.trouble ?? '');
    $('a', row).href = `#${f.name}`;
    setText($('a', row), f.name);
    setText($('small', row), join('; ', f.reason, f.summary ?? f.why, f.asyncHint), f.health);
    setText(row.cells[2], `${f.ready}/${f.replicas}`, f.health && f.ready < f.replicas);
    setText(row.cells[3], number(f.running));
    setText(row.cells[4], number(f.waiting));
    setText(row.cells[5], number(f.rejected), f.health && f.rejected);
    setText(row.cells[6], failedShare(f.failures), f.health && f.failures?.failed);
    setText(row.cells[7], number(f.backlog));
    setText(row.cells[8], f.memory?.usedBytes ? mebibytes(f.memory.usedBytes) : '–');
  });
  const empty = all.length ? 'No function has such a name.' : 'No functions. Annotate a Deployment with weir/function=true, or add one to the stack file.';
  setText($('#range'), shown.length ? `${first + 1} to ${first + shown.length} of ${found.length}` : empty);
  $('#previous').hidden = $('#next').hidden = found.length <= functionsPerPage;
}

// The selected function

// drawGraph draws one series into each path of svg, and returns the highest value.
function drawGraph(svg, ...series) {
  const peak = Math.max(0, ...series.flat());
  series.forEach((values, i) => {
    const steps = values.map(value => `V${100 - (95 * value) / Math.max(1, peak)}h1`);
    svg.children[i].setAttribute('d', `M${graphSeconds - values.length} 100${steps.join('')}V100z`);
  });
  return peak;
}

function showSelected() {
  const name = selectedName();
  const f = selectedFunction();
  $('main').classList.toggle('selected', name !== '');
  $('#details').hidden = !name;
  $('#calls').hidden = !name || !overview.async || Boolean(f?.unbuilt);
  $('#dead-letters').hidden = !overview.async || Boolean(f?.unbuilt);
  $('#scale').hidden = !f || Boolean(f.fixed);
  for (const control of document.querySelectorAll('#scale > :not(#wake)')) control.toggleAttribute('hidden', Boolean(overview.owner));
  setText($('#name'), name);
  $('#details').classList.toggle('unknown', !f);
  $('#details').classList.toggle('unbuilt', Boolean(f?.unbuilt));
  $('#details').classList.toggle('healthy', !f?.health);
  setText($('#trouble'), f?.health?.trouble ?? '');
  setText($('#summary'), join('; ', f?.reason, f?.summary), f?.health);
  setText($('#cause'), f?.reason ? '' : (f?.health?.cause ?? ''), true);
  setOutput($('#output'), f?.health?.output ?? [], true);
  const dead = name ? f?.async?.calls?.dead : overview.deadLetters;
  setText($('#dead-total'), dead ? `(${number(dead)})` : '');
  setText($('#why'), f?.why ?? '');
  const failures = f?.failures;
  const failed = failures && `${failedShare(failures)} (${number(failures.failed)} of ${number(failures.requests)}) ` +
    `in the minute up to ${time(failures.lastRequest)}`;
  setFacts($('#facts'), [
    ...(f?.facts ?? []),
    { label: 'Replicas', text: f && `${f.ready} of ${f.replicas} ready` },
    { label: 'Failed', text: failed, isProblem: failures?.failed > 0 },
    ...(f?.asyncRows ?? []),
    ...(f?.memory ? memoryFacts(f.memory) : []),
    { label: 'Waited for memory', text: f?.memoryWait && memoryWaitDetails(f.memoryWait) },
  ]);
  $('#replicas').max = f?.max ?? '';
  $('#replicas').defaultValue = f?.replicas ?? ''; // does not replace what the user has typed

  const samples = f?.samples ?? [];
  const load = drawGraph($('#load'), samples.map(s => s.running + s.waiting), samples.map(s => s.running));
  setText($('#peak-load'), `, at most ${number(load)}`);
  setText($('#peak-replicas'), `, at most ${drawGraph($('#size'), samples.map(s => s.replicas))}`);
  setList($('#changes'), (f?.changes ?? []).map(c => ({
    key: c.at,
    title: `${c.from} → ${c.to}`,
    summary: c.summary,
    text: time(c.at),
    tooltip: c.why,
  })));
}

function showClients({ activePeers = [] }) {
  $('#clients').hidden = activePeers.length === 0;
  setList($('#peers'), activePeers.map(p => ({
    key: `${p.peer} ${p.port} ${p.pod}`,
    title: join(' · ', p.peer, p.peerPod),
    text: join(' · ', p.state, time(p.at), `port ${p.port} of ${p.pod}`),
  })));
}

function showPods({ name, namespace, health, pods = [], faults = [], missing, autoscaling = { keptAwake: '', activePeers: [] }, hibernation = { wakes: 0, lastWakeSeconds: 0 } }) {
  if (name === selectedName()) location.replace(`#${name}.${namespace}`); // the overview knows only full names
  const { wakes, lastWakeSeconds } = hibernation;
  showClients(autoscaling);
  setFacts($('#sleep'), [
    { label: 'Kept awake', text: autoscaling.keptAwake },
    { label: 'Wake-ups', text: wakes && `${wakes} from hibernation; the last took ${Math.round(1000 * lastWakeSeconds)} ms` },
  ]);
  const invalid = faults.map(f => `${f.key}="${f.value}" is invalid: expected ${f.expected}`);
  setText($('#problems'), join('\n', !health?.cause && missing, ...invalid), true);
  const shownAsCause = health?.output?.map(part => part.text).join('\n');
  setList($('#pods'), pods.map(pod => {
    const full = pod.guarded ? 'short of memory or another resource' : pod.state === 'started' && !pod.room && 'full';
    const state = join(' · ', pod.state, full, pod.reason, pod.message, pod.lastExit && `last exit: ${pod.exit ?? pod.lastExit}`);
    const text = pod.lastOutput?.join('\n');
    const output = text === shownAsCause ? [] : [{ source: 'Last output', text }];
    return { key: pod.name, title: pod.name, text: state, output, isProblem: pod.reason || pod.guarded };
  }));
}

// Async calls

// reasonsOfFailure has words for the codes with which the reason of a failed call begins.
const reasonsOfFailure = new Map([
  ['attempts', 'no attempt is left'],
  ['status', 'this status is not retried'],
  ['expired', 'it has waited too long'],
  ['undecodable', 'it cannot be read'],
  ['callback', 'its callback has failed'],
]);

/**
 * describeCall says what has become of a call.
 * @param {{state: string, reason?: string, progress?: {text: string, ageSeconds: number}}} call
 * @returns {string}
 */
function describeCall({ state, reason = '', progress }) {
  const [code, ...cause] = reason.split(': ');
  if (reasonsOfFailure.has(code)) return join(': ', reasonsOfFailure.get(code), ...cause);
  return join(': ', state, reason, progress && `${progress.text} (${Math.round(progress.ageSeconds)}s ago)`);
}

// changeCall is change for the buttons of both lists, because a change of one list moves the other.
const changeCall = (...request) => exclusively($('#async'), () => change(...request));

// pollCalls shows pages of a list of calls in a section, and returns a function that refreshes it.
function pollCalls(section, path, field, buttons) {
  let name = '';
  let starts = [0]; // the parameter after of each page up to the shown one
  // A full page of dead letters always names a next one. Only one more letter shows that there is any.
  const limit = field === 'deadLetters' ? callsPerPage + 1 : callsPerPage;
  const refresh = poll(() => {
    if (name !== selectedName()) [name, starts] = [selectedName(), [0]];
    return !section.hidden && `${path}?function=${name}&after=${starts.at(-1)}&limit=${limit}`;
  }, response => {
    const calls = response[field].slice(0, callsPerPage);
    const next = response[field].length > callsPerPage ? calls.at(-1).number : response.next;
    if (calls.length === 0 && !next && starts.length > 1) return showPage(starts.slice(0, -1));
    setText($('p', section), '');
    setList($('ul', section), calls.map(call => ({
      key: call.id,
      title: join(': ', !name && call.function, describeCall(call)),
      text: join(' · ', `ID ${call.id}`, call.callId && `X-Call-Id ${call.callId}`, call.accepted && `accepted ${time(call.accepted)}`,
        join(' of ', `attempts: ${call.attempts}`, call.maxAttempts), call.next && `next ${time(call.next)}`),
      output: [{ source: 'Standard error', text: call.stderr }],
      buttons: buttons(encodeURIComponent(call.id)),
    })));
    Object.assign($('.first', section), { hidden: starts.length === 1, onclick: () => showPage([0]) });
    const following = [...starts, next];
    Object.assign($('.next', section), { hidden: !next, onclick: () => showPage(following) });
  }, error => error.status && setText($('p', section), error.message, true)); // the banner says if weir is away

  function showPage(pages) {
    starts = pages;
    refresh();
  }
  return refresh;
}

// Start

const polls = [
  poll(() => `overview?details=${selectedName()}`, response => {
    overview = response;
    overview.functions.flatMap(f => [f, ...(f.samples ?? [])]).forEach(countHeldAsWaiting);
    $('main').classList.remove('stale');
    setText($('#warning'), join('\n', overview.warning, overview.rejectedStack, ...(overview.storeProblems ?? [])));
    setText($('#version'), overview.version);
    showFunctions();
    showSelected();
  }, error => {
    $('main').classList.add('stale');
    const stale = `These values are out of date because the request to weir failed (${error.message}). Trying again.`;
    setText($('#warning'), error.status === 401 ? error.message : stale);
  }),
  poll(() => selectedName() && !selectedFunction()?.unbuilt && `system/function/${selectedName()}`, showPods, error => {
    // While weir is away, the last state stays, as in the overview.
    if (error.status === 400 || error.status === 404) showPods({ missing: !selectedFunction() && error.message });
  }),
  pollCalls($('#calls'), 'system/async-calls', 'calls', id => ({
    Cancel: () => confirm('Cancel this call? It cannot be sent again.') && changeCall('The call was canceled.', 'DELETE', `async-call/${id}`),
  })),
  pollCalls($('#dead-letters'), 'system/dead-letters', 'deadLetters', id => ({
    Retry: () => changeCall('The call was queued again.', 'POST', `system/dead-letters/${id}`),
    Delete: () => confirm('Delete this dead letter? It cannot be restored.') && changeCall('The dead letter was deleted.', 'DELETE', `system/dead-letters/${id}`),
  })),
];

function refreshAll() {
  return Promise.all(polls.map(refresh => refresh()));
}

function showFunctionPage(n) {
  page = n;
  showFunctions();
}

$('#filter').oninput = $('#order').onchange = () => showFunctionPage(0);
$('#troubled').onclick = () => {
  $('#order').value = 'problems';
  $('#filter').value = '';
  showFunctionPage(0);
};
$('#previous').onclick = () => showFunctionPage(page - 1);
$('#next').onclick = () => showFunctionPage(page + 1);
$('#wake').onclick = () => exclusively($('#wake'), () => change(`${selectedName()} is waking, unless it is awake already.`, 'POST', `wake-function/${selectedName()}`));
$('#scale').onsubmit = event => {
  event.preventDefault();
  const replicas = $('#replicas').valueAsNumber;
  exclusively($('#scale button'), async () => {
    await change(`${selectedName()} was scaled to ${replicas}. The autoscaler may change this again.`, 'POST', `system/scale-function/${selectedName()}`, { replicas });
    if ($('#replicas').valueAsNumber === replicas) $('#scale').reset(); // unless the user has typed the next number
  });
};
addEventListener('keydown', event => {
  if (event.key === 'Escape' && selectedName()) location.hash = '';
});
addEventListener('hashchange', () => {
  const previous = $('tr.selected a');
  for (const list of document.querySelectorAll('#side ul, #side dl, #side p, #output')) list.replaceChildren(); // of the previous function
  $('#scale').reset();
  showFunctions();
  showSelected();
  (selectedName() ? $('#name') : previous)?.focus();
  refreshAll();
});
refreshAll();
