// One click does one thing. An action changes the page under the pointer: the next row moves up, or a field gets its
// old value. So the controls of an action stay disabled until the second click of a double click has passed.

/** This is longer than the usual limit of a double click. */
const settleTime = 700; // ms

/**
 * exclusively disables controls while action runs, and for a moment after it. Unlike `disabled`, this keeps the focus.
 * @param {Element} controls a button, or an element around several
 * @param {() => Promise<unknown>} action ends when the page shows its result
 * @returns {Promise<void>}
 */
export async function exclusively(controls, action) {
  controls.ariaDisabled = 'true';
  try {
    await action();
  } finally {
    setTimeout(() => (controls.ariaDisabled = null), settleTime);
  }
}

// The Enter key causes a click too, also in a field of a form.
addEventListener('click', event => {
  if (event.target instanceof Element && event.target.closest('[aria-disabled=true] button, button[aria-disabled=true]')) {
    event.preventDefault();
    event.stopPropagation();
  }
}, { capture: true });
