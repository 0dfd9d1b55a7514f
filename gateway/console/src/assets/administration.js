// Keeps the cluster's page up to date, without taking the focus away or folding what somebody has unfolded.

const EVERY_MS = 3000;
const PATIENCE_MS = 20000;
const [live, stale] = ["live", "stale"].map((id) => document.getElementById(id));

function replace(part, fresh) {
  for (const details of fresh.querySelectorAll("details[id]")) {
    details.open = document.getElementById(details.id)?.open ?? details.open;
  }
  // A screen reader would say the same again; a click that has begun would be lost.
  if (part.isEqualNode(fresh) || part.matches(":active")) return;
  const name = (element) => element.href ?? element.parentElement.id;
  const focused = part.contains(document.activeElement) && name(document.activeElement);
  part.replaceChildren(...fresh.childNodes);
  [...part.querySelectorAll("a, summary")].find((one) => name(one) === focused)?.focus({ preventScroll: true });
}

async function renew() {
  if (live.checked && !document.hidden) {
    try {
      const answer = await fetch(`${location.pathname}${location.search ? `${location.search}&` : "?"}poll=1`, { signal: AbortSignal.timeout(PATIENCE_MS) });
      // The login has ended.
      if (answer.status === 403) return location.reload();
      const page = new DOMParser().parseFromString((await answer.text()).match(/<main.*<\/main>/s)[0], "text/html");
      const parts = live.checked ? document.querySelectorAll("[data-live]") : [];
      for (const part of parts) replace(part, page.getElementById(part.id));
      stale.hidden = true;
    } catch {
      stale.hidden = false;
    }
  }
  setTimeout(renew, EVERY_MS);
}

if (live) setTimeout(renew, EVERY_MS);
