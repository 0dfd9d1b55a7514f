// What pages do beyond what they say. All but uploading works without it.
import { offerUploads } from "./upload.js";

document.documentElement.classList.add("script");

/** Converts times to the reader's time zone, and names the zone. */
function tellTimes(within) {
  const { lang } = document.documentElement;
  const locale = navigator.languages.find((tag) => tag.startsWith(lang) && /^\w+-[A-Z]{2}$/.test(tag)) ?? lang;
  const format = new Intl.DateTimeFormat(locale, { year: "numeric", month: "short", day: "numeric", hour: "numeric", minute: "2-digit", timeZoneName: "short" });
  for (const time of within.querySelectorAll("time[datetime]:not(.utc)")) {
    const at = new Date(time.dateTime);
    if (!Number.isNaN(at.getTime())) {
      time.title = time.textContent;
      time.textContent = format.format(at);
    }
  }
}

/** Says how many are chosen, and offers what can be done with them only then. */
function watchChoice(form) {
  const [all, bar, count] = [form.querySelector("#all"), form.querySelector(".chosen"), form.querySelector("#count")];
  const boxes = [...form.querySelectorAll("input[name=key], input[name=prefix]")];
  const tell = () => {
    const chosen = boxes.filter((box) => box.checked).length;
    bar.hidden = chosen === 0;
    count.textContent = count.dataset.text.replace("{count}", chosen);
    all.checked = chosen === boxes.length;
    all.indeterminate = chosen > 0 && !all.checked;
  };
  all.addEventListener("change", () => {
    for (const box of boxes) box.checked = all.checked;
    tell();
  });
  form.addEventListener("change", tell);
  tell();
}

/** The clipboard is there over TLS and on the own machine only; elsewhere the text is chosen, to be copied by hand. */
async function copy(button) {
  const field = document.getElementById(button.dataset.copy);
  field.select();
  try {
    await navigator.clipboard.writeText(field.value);
    button.textContent = document.body.dataset.copied;
  } catch {
    button.textContent = document.execCommand("copy") ? document.body.dataset.copied : document.body.dataset.copyByHand;
  }
}

/** Shows a part of the page anew, as long as somebody looks. */
function refresh(part) {
  setInterval(async () => {
    if (document.hidden) return;
    try {
      const answer = await fetch(location.href, { headers: { accept: "text/html" } });
      const page = new DOMParser().parseFromString(await answer.text(), "text/html");
      const fresh = page.querySelector("[data-refresh]");
      if (answer.ok && fresh) {
        part.replaceChildren(...fresh.childNodes);
        tellTimes(part);
      }
    } catch {
      // The next one may come through.
    }
  }, Number(part.dataset.refresh) * 1000);
}

tellTimes(document);
for (const form of document.querySelectorAll("form.choice")) watchChoice(form);
for (const button of document.querySelectorAll("[data-copy]")) button.addEventListener("click", () => copy(button));
for (const part of document.querySelectorAll("[data-refresh]")) refresh(part);
for (const form of document.querySelectorAll("form.continue")) form.requestSubmit();
for (const place of document.querySelectorAll("#upload")) offerUploads(place);
