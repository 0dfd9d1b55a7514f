// Updates the results of a filter form as the user types. Without scripts, submitting the form shows the same results.

/** The event that follows an update. */
export const RESULTS_REPLACED = "results-replaced";

const TYPING_PAUSE_MS = 200;

/**
 * Replaces the elements marked `data-results` with those of the page that the form would load.
 * @param {HTMLFormElement} form
 * @param {AbortSignal} signal Aborted when the text has changed again.
 */
async function replaceResults(form, signal) {
  const url = `${form.action}?${new URLSearchParams(new FormData(form))}`;
  const response = await fetch(url, { signal });
  const page = new DOMParser().parseFromString((await response.text()).match(/<main.*<\/main>/s)[0], "text/html");
  for (const part of document.querySelectorAll("[data-results]")) {
    part.replaceChildren(...page.getElementById(part.id).childNodes);
  }
  history.replaceState(null, "", url);
  dispatchEvent(new Event(RESULTS_REPLACED));
}

/** @param {HTMLFormElement} form */
export function filterAsUserTypes(form) {
  let pending = new AbortController();
  form.addEventListener("input", () => {
    pending.abort();
    pending = new AbortController();
    const { signal } = pending;
    // If the update fails, a normal submission shows why, such as an expired login.
    const update = () => replaceResults(form, signal).catch(() => signal.aborted || form.requestSubmit());
    setTimeout(update, TYPING_PAUSE_MS);
  });
  form.addEventListener("submit", () => pending.abort());
}
