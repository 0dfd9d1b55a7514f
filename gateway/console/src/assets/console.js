// What pages do beyond what they say. All but uploading works without it.
import { RESULTS_REPLACED } from "./filter.js";
import { offerUploads } from "./upload.js";

document.documentElement.classList.add("script");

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

const watchChoices = () => document.querySelectorAll("form.choice").forEach(watchChoice);
watchChoices();
addEventListener(RESULTS_REPLACED, watchChoices);
for (const button of document.querySelectorAll("[data-copy]")) button.addEventListener("click", () => copy(button));
for (const form of document.querySelectorAll("form.continue")) form.requestSubmit();
for (const place of document.querySelectorAll("#upload")) offerUploads(place);
