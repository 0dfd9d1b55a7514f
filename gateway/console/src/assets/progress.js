// The total progress and speed of all uploads on a page.

const UPDATE_INTERVAL_MS = 250;
/** The speed is the average over this period. */
const SPEED_WINDOW_MS = 5000;
const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

function formatSize(bytes) {
  let unit = 0;
  for (; bytes >= 1023.5 && unit + 1 < UNITS.length; unit++) bytes /= 1024;
  const digits = unit > 0 && bytes < 9.95 ? 1 : 0;
  const options = { minimumFractionDigits: digits, maximumFractionDigits: digits };
  return `${bytes.toLocaleString(document.documentElement.lang, options)} ${UNITS[unit]}`;
}

function formatDuration(seconds) {
  const [unit, length] = seconds < 120 ? ["second", 1] : seconds < 7200 ? ["minute", 60] : ["hour", 3600];
  return Math.ceil(seconds / length).toLocaleString(document.documentElement.lang, { style: "unit", unit, unitDisplay: "long" });
}

const fill = (text, values) => text.replace(/\{(\w+)\}/g, (_, name) => values[name]);

export class TotalProgress {
  /** The size, the bytes sent and the state of each upload. */
  #uploads = new Map();
  /** The bytes sent from this page. Parts that an earlier visit uploaded do not count toward the speed. */
  #transferred = 0;
  #samples = [];
  #timer;

  /** `element` contains the bar and two spans, and has the texts in its data attributes. */
  constructor(element) {
    this.element = element;
  }

  /** Adds or restarts an upload of `size` bytes, of which the server already has the fraction `share`. */
  start(id, size, share) {
    this.#uploads.set(id, { size, sent: size * share, isDone: false, isRunning: true });
    if (this.#timer) return;
    this.#samples = [];
    this.#timer = setInterval(() => this.#render(), UPDATE_INTERVAL_MS);
    this.#render();
  }

  advance(id, share) {
    const upload = this.#uploads.get(id);
    if (!upload) return;
    const added = Math.max(0, upload.size * share - upload.sent);
    upload.sent += added;
    this.#transferred += added;
  }

  finish(id) {
    this.advance(id, 1);
    Object.assign(this.#uploads.get(id), { isDone: true, isRunning: false });
  }

  /** Excludes a paused or failed upload from the time left, until it is started again. */
  pause(id) {
    const upload = this.#uploads.get(id);
    if (upload) upload.isRunning = false;
  }

  remove(id) {
    this.#uploads.delete(id);
    this.#render();
  }

  /** Records a sample, and returns the recent speed in bytes per second. */
  #measureSpeed() {
    const now = performance.now();
    this.#samples.push({ time: now, bytes: this.#transferred });
    while (this.#samples.length > 2 && now - this.#samples[0].time > SPEED_WINDOW_MS) this.#samples.shift();
    const [oldest] = this.#samples;
    return now > oldest.time ? ((this.#transferred - oldest.bytes) * 1000) / (now - oldest.time) : 0;
  }

  #render() {
    const uploads = [...this.#uploads.values()];
    const sum = (field) => uploads.reduce((total, upload) => total + upload[field], 0);
    const [size, sent, done, speed] = [sum("size"), sum("sent"), sum("isDone"), this.#measureSpeed()];
    const running = uploads.filter((upload) => upload.isRunning);
    const remaining = running.reduce((total, upload) => total + upload.size - upload.sent, 0);
    const isActive = running.length > 0;
    const { amount, rate } = this.element.dataset;
    const [amountLabel, rateLabel] = this.element.querySelectorAll("span");
    this.element.hidden = uploads.length === 0;
    this.element.querySelector("progress").value = size > 0 ? sent / size : done / (uploads.length || 1);
    amountLabel.textContent = fill(amount, { done, count: uploads.length, sent: formatSize(sent), size: formatSize(size) });
    rateLabel.textContent = isActive && speed > 0 ? fill(rate, { speed: formatSize(speed), time: formatDuration(remaining / speed) }) : "";
    if (!isActive) {
      clearInterval(this.#timer);
      this.#timer = undefined;
    }
  }
}
