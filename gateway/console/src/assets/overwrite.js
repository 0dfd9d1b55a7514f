// Asks before an upload replaces objects. All files are checked before the first one is sent.
import { send } from "./send.js";

/** This many keys of the greatest length fit into one form. */
const KEYS_PER_REQUEST = 150;
const MAX_SHOWN = 10;

async function check(url, bucket, keys) {
  const result = { existing: [], unknown: [], outlook: "" };
  for (let at = 0; at < keys.length; at += KEYS_PER_REQUEST) {
    const batch = keys.slice(at, at + KEYS_PER_REQUEST);
    try {
      const body = new URLSearchParams([["bucket", bucket], ...batch.map((key) => ["key", encodeURIComponent(key)])]);
      const response = await send("POST", url, { body });
      if (response.status !== 200) throw new Error(`HTTP ${response.status}`);
      const found = JSON.parse(response.responseText);
      result.existing.push(...found.keys);
      result.outlook ||= found.outlook;
    } catch {
      result.unknown.push(...batch);
    }
  }
  return result;
}

/** Takes pairs of a path and a file, and resolves to those that may be uploaded. */
export async function confirmed({ bucket, folder }, files) {
  const { content, dataset } = document.getElementById("overwrite");
  const { existing, unknown, outlook } = await check(dataset.check, bucket, files.map(([path]) => folder + path));
  const affected = new Set([...existing, ...unknown]);
  if (affected.size === 0) return files;

  const dialog = document.querySelector("main").appendChild(content.firstElementChild.cloneNode(true));
  const sentence = (text, { length }) => (length ? text.replace("{count}", length).replace("{total}", files.length) : "");
  dialog.querySelector("p").textContent = `${sentence(dataset.found, existing)} ${sentence(dataset.unknown, unknown)}`;
  for (const key of [...affected].slice(0, MAX_SHOWN)) dialog.querySelector("ul").appendChild(document.createElement("li")).textContent = key;
  dialog.querySelector(".outlook").innerHTML = outlook;
  for (const button of dialog.querySelectorAll("button")) button.onclick = () => dialog.close(button.value);
  dialog.showModal();
  await new Promise((resolve) => (dialog.onclose = resolve));
  dialog.remove();
  if (dialog.returnValue === "skip") return files.filter(([path]) => !affected.has(folder + path));
  return dialog.returnValue === "replace" ? files : [];
}
