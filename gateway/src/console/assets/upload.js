// Uploads: files and folders, chosen or dropped; large ones in parts, several at a time.
import { send } from "./send.js";

const PART = 16 * 1024 * 1024;
const MOST_PARTS = 9000;
const AT_ONCE = 4;
const ATTEMPTS = 5;

/** Lets so many run at a time. */
function turns(count) {
  const waiting = [];
  const leave = () => (waiting.length ? waiting.shift()() : count++);
  return async (work) => {
    if (count > 0) count--;
    else await new Promise((go) => waiting.push(go));
    try {
      return await work();
    } finally {
      leave();
    }
  };
}

const inTurn = turns(AT_ONCE);
const pause = (ms) => new Promise((go) => setTimeout(go, ms));

async function ask(method, url, body, progress, signal) {
  const request = await send(method, url, { body, progress, signal });
  if (request.status >= 200 && request.status < 300) return request;
  throw Object.assign(new Error(reason(request)), { lasts: request.status < 500 && ![0, 408, 429].includes(request.status) });
}

function reason(request) {
  try {
    return JSON.parse(request.responseText).message;
  } catch {
    return `The server answered with ${request.status}.`;
  }
}

/** The same, again where it may help. */
async function insist(method, url, body, tell, signal) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await ask(method, url, body, tell, signal);
    } catch (error) {
      if (error.lasts || signal.aborted || attempt === ATTEMPTS) throw error;
      tell?.(0);
      await pause(500 * 2 ** attempt);
    }
  }
}

const document_of = (request) => new DOMParser().parseFromString(request.responseText, "application/xml");
const text_of = (xml, name) => xml.getElementsByTagName(name)[0]?.textContent ?? "";

async function upload(place, key, file, tell, signal) {
  const url = (more) => `${place.to}?${new URLSearchParams({ bucket: place.bucket, key, ...more })}`;
  if (file.size <= PART) {
    await inTurn(() => insist("PUT", url({}), file, tell, signal));
    return;
  }
  // The type goes with the first request; the parts have none.
  const typed = new Blob([], { type: file.type });
  const begun = await inTurn(() => insist("POST", url({ uploads: "" }), typed, null, signal));
  const uploadId = text_of(document_of(begun), "UploadId");
  const size = Math.max(PART, Math.ceil(file.size / MOST_PARTS));
  const sent = [];
  const stop = new AbortController();
  signal.addEventListener("abort", () => stop.abort(), { once: true });
  const part = async (number) => {
    const piece = file.slice((number - 1) * size, number * size);
    const count = (loaded) => {
      sent[number] = Math.min(loaded, piece.size);
      tell(sent.reduce((sum, bytes) => sum + (bytes ?? 0), 0));
    };
    const answer = await insist("PUT", url({ uploadId, partNumber: number }), piece, count, stop.signal);
    return `<Part><PartNumber>${number}</PartNumber><ETag>${answer.getResponseHeader("etag").replaceAll('"', "&quot;")}</ETag></Part>`;
  };
  const numbers = Array.from({ length: Math.ceil(file.size / size) }, (_, index) => index + 1);
  try {
    const parts = await Promise.all(numbers.map((number) => inTurn(() => part(number))));
    const whole = `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`;
    const done = document_of(await insist("POST", url({ uploadId }), whole, null, signal));
    // It may begin with success and end with an error.
    if (done.documentElement.nodeName === "Error") throw new Error(text_of(done, "Message"));
  } catch (error) {
    stop.abort();
    ask("DELETE", url({ uploadId }), null, null, new AbortController().signal).catch(() => {});
    throw error;
  }
}

/** A line for a file on its way. */
function line(list, name, size) {
  const row = document.createElement("div");
  const [label, state, bar, stop] = ["span", "span", "progress", "button"].map((kind) => document.createElement(kind));
  row.className = "transfer";
  label.textContent = name;
  state.className = "hint";
  bar.max = Math.max(size, 1);
  bar.value = 0;
  bar.ariaLabel = `Upload of ${name}`;
  stop.type = "button";
  stop.className = "quiet";
  stop.textContent = "Stop";
  row.append(label, state, bar);
  state.append(stop);
  list.append(row);
  const abort = new AbortController();
  stop.addEventListener("click", () => abort.abort());
  return {
    signal: abort.signal,
    tell: (bytes) => (bar.value = bytes),
    end: (error) => {
      bar.remove();
      state.textContent = error ? error.message : "Done";
      if (error) state.className = "notice bad";
    },
  };
}

/** The files below what was dropped, with their paths. */
async function below(entry, path = "") {
  if (entry.isFile) return [[path + entry.name, await new Promise((resolve, reject) => entry.file(resolve, reject))]];
  const reader = entry.createReader();
  const found = [];
  for (;;) {
    const some = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (some.length === 0) return found;
    for (const child of some) found.push(...(await below(child, `${path}${entry.name}/`)));
  }
}

/** Takes files that are chosen in a place, or dropped on the page. */
export function offerUploads(section) {
  const place = section.dataset;
  const list = section.querySelector("#transfers");
  let running = 0;
  let failed = false;
  const take = async (files) => {
    running += files.length;
    await Promise.all(
      files.map(async ([path, file]) => {
        const row = line(list, path, file.size);
        try {
          await upload(place, place.folder + path, file, row.tell, row.signal);
          row.end();
        } catch (error) {
          failed = true;
          row.end(error);
        }
        running--;
      }),
    );
    // What went wrong stays to be read.
    if (running === 0 && !failed && files.length) {
      const next = new URL(location.href);
      next.searchParams.set("done", "uploaded");
      location.assign(next);
    }
  };
  for (const input of section.querySelectorAll("input[type=file]")) {
    input.addEventListener("change", () => {
      const files = [...input.files].map((file) => [file.webkitRelativePath || file.name, file]);
      input.value = "";
      take(files);
    });
  }
  const carriesFiles = (event) => event.dataTransfer?.types.includes("Files");
  const mark = (is) => document.body.classList.toggle("dropping", is);
  addEventListener("dragover", (event) => {
    if (carriesFiles(event)) {
      event.preventDefault();
      mark(true);
    }
  });
  addEventListener("dragleave", (event) => event.relatedTarget === null && mark(false));
  addEventListener("drop", async (event) => {
    if (!carriesFiles(event)) return;
    event.preventDefault();
    mark(false);
    const entries = [...event.dataTransfer.items].map((item) => item.webkitGetAsEntry()).filter(Boolean);
    take((await Promise.all(entries.map((entry) => below(entry)))).flat());
  });
  addEventListener("beforeunload", (event) => running > 0 && event.preventDefault());
}
