// Uploads on a page: files and folders, chosen or dropped, each with a line on which it is paused, resumed or cancelled.
import { Upload, interrupted } from "./multipart.js";
import { confirmed } from "./overwrite.js";
import { TotalProgress } from "./progress.js";

const make = (kind, properties) => Object.assign(document.createElement(kind), properties);

/** The lines that are not finished, by key. One that is left from before a reload has no file. */
const lines = new Map();
/** The number of selections that are being read or confirmed, plus unreadable entries, whose messages must stay. */
let unread = 0;
const isBusy = () => unread > 0 || [...lines.values()].some((line) => line.file);
let hasUploaded = false;
let total;

class Line {
  constructor(section, key) {
    const place = section.dataset;
    const name = key.slice(place.folder.length);
    Object.assign(this, { place, key, upload: new Upload(place, key), work: Promise.resolve() });
    this.state = make("span", { className: "hint", role: "status" });
    this.bar = make("progress", { value: this.upload.arrived, ariaLabel: name });
    this.toggle = make("button", { className: "quiet", onclick: () => this.#toggle(section) });
    const cancel = make("button", { className: "quiet", textContent: place.cancel, onclick: () => this.#cancel() });
    this.row = make("div", { className: "transfer", role: "group", ariaLabel: name });
    this.row.append(make("span", { textContent: name }), this.state, this.toggle, cancel, this.bar);
    section.querySelector("#transfers").append(this.row);
    lines.set(key, this);
    this.#rest(place.interrupted);
  }

  start(file) {
    this.running?.abort();
    const { signal } = (this.running = new AbortController());
    this.file = file;
    total.start(this, file.size, this.upload.arrivedOf(file));
    this.state.textContent = "";
    this.toggle.textContent = this.place.pause;
    // A run begins when the one before has ended, as they share the record.
    this.work = this.work
      .then(() => this.upload.run(file, (share) => total.advance(this, (this.bar.value = share)), signal))
      .then(() => signal.aborted || this.#done(), (error) => signal.aborted || this.#rest(error.message, "failed"));
  }

  #rest(text, className = "hint") {
    this.running?.abort();
    this.running = null;
    total.pause(this);
    Object.assign(this.state, { textContent: text, className });
    this.toggle.textContent = this.place.resume;
  }

  #toggle(section) {
    if (this.running) return this.#rest(this.place.paused);
    if (this.file) return this.start(this.file);
    this.picker = make("input", { type: "file" });
    this.picker.onchange = ({ target: { files: [file] } }) => {
      if (file.name === this.key.split("/").pop()) this.start(file);
      else take(section, [[file.name, file]]);
    };
    this.picker.click();
  }

  #cancel() {
    this.#rest("");
    this.work = this.work.then(async () => {
      await this.upload.discard();
      if (this.running) return;
      this.row.remove();
      total.remove(this);
      this.#leave();
    });
  }

  #done() {
    hasUploaded = true;
    total.finish(this);
    Object.assign(this.state, { textContent: this.place.done, className: "hint" });
    this.row.replaceChildren(this.row.firstChild, this.state);
    this.#leave();
  }

  #leave() {
    lines.delete(this.key);
    refresh(this.place);
  }
}

/** Shows the folder anew, unless something is running, is paused or has failed. */
function refresh({ bucket, folder, view }) {
  if (hasUploaded && !isBusy()) location.assign(`?${new URLSearchParams({ bucket, folder, view, done: "uploaded" })}`);
}

async function take(section, files) {
  unread += 1;
  for (const [path, file] of await confirmed(section.dataset, files)) {
    const key = section.dataset.folder + path;
    (lines.get(key) ?? new Line(section, key)).start(file);
  }
  unread -= 1;
  refresh(section.dataset);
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
  total = new TotalProgress(section.querySelector("#total"));
  for (const key of interrupted(section.dataset)) new Line(section, key);
  for (const input of section.querySelectorAll("input[type=file]")) {
    input.addEventListener("change", () => {
      const files = [...input.files].map((file) => [file.webkitRelativePath || file.name, file]);
      input.value = "";
      take(section, files);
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
    unread += entries.length;
    const found = [];
    for (const entry of entries) {
      try {
        found.push(await below(entry));
        unread -= 1;
      } catch (error) {
        section.append(make("p", { className: "notice bad", role: "alert", textContent: `${entry.name}: ${error.message}` }));
      }
    }
    take(section, found.flat());
  });
  addEventListener("beforeunload", (event) => isBusy() && event.preventDefault());
}
