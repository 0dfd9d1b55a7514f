// The upload of one file; a large one goes in parts, several at a time, and can be resumed.
//
// Local storage has a record of each upload in parts: its id, the file's size and date, and the ETag and CRC-32 of each part that
// has arrived. Another size or date begins a new upload. A part is reused only if the file still has the same CRC there.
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

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, crc) => {
  for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  return crc;
});

/** Browsers offer their own hashes over TLS only. */
async function crc32(blob) {
  const update = (crc, bytes) => {
    for (let at = 0; at < bytes.length; at++) crc = CRC_TABLE[(crc ^ bytes[at]) & 255] ^ (crc >>> 8);
    return crc;
  };
  let crc = -1;
  for (let at = 0; at < blob.size; at += PART) crc = update(crc, new Uint8Array(await blob.slice(at, at + PART).arrayBuffer()));
  return ~crc;
}

/** Undefined where `work` throws: storage may be off or full, and an answer may be no JSON. */
function attempt(work) {
  try {
    return work();
  } catch {
    return undefined;
  }
}

const element = (answer, name) => new DOMParser().parseFromString(answer.responseText, "application/xml").querySelector(name)?.textContent;
const shelf = (place) => `cairn-upload ${place.who} ${place.bucket}/`;

/** The keys below a folder whose uploads were interrupted. */
export function interrupted(place) {
  const names = attempt(() => Object.keys(localStorage)) ?? [];
  return names.filter((name) => name.startsWith(shelf(place) + place.folder)).map((name) => name.slice(shelf(place).length));
}

export class Upload {
  /** `place` has the data attributes of the page's section for uploads. */
  constructor(place, key) {
    Object.assign(this, { place, key, name: shelf(place) + key });
    this.record = attempt(() => JSON.parse(localStorage.getItem(this.name)));
  }

  /** How much of it the server has, from 0 to 1. */
  get arrived() {
    return this.record ? Math.min(1, (Object.keys(this.record.parts).length * this.record.partSize) / this.record.size) : 0;
  }

  /** Like `arrived`, but 0 if the record is of another file. */
  arrivedOf(file) {
    return this.record?.size === file.size && this.record.modified === file.lastModified ? this.arrived : 0;
  }

  #keep(record) {
    this.record = record;
    attempt(() => (record ? localStorage.setItem(this.name, JSON.stringify(record)) : localStorage.removeItem(this.name)));
  }

  /** One request of S3, again where that may help. */
  async #ask(method, query, options = {}) {
    const url = `${this.place.to}?${new URLSearchParams({ bucket: this.place.bucket, key: this.key, ...query })}`;
    for (let tries = 1; ; tries++) {
      const answer = await send(method, url, options);
      const { status } = answer;
      if (status >= 200 && status < 300) return answer;
      if (tries === ATTEMPTS || (status < 500 && ![0, 408, 429].includes(status))) {
        const message = attempt(() => JSON.parse(answer.responseText).message) ?? (status ? `HTTP ${status}` : this.place.broken);
        throw Object.assign(new Error(message), { status });
      }
      await pause(500 * 2 ** tries);
    }
  }

  /** Gives up the parts that have arrived. */
  async discard() {
    const uploadId = this.record?.uploadId;
    this.#keep(null);
    if (uploadId) await this.#ask("DELETE", { uploadId }).catch(() => {});
  }

  /** Sends what the server lacks of a file, until `signal` is aborted. `tell` hears how much is sent, from 0 to 1. */
  async run(file, tell, signal) {
    if (this.record && !(await this.#goesOnWith(file, signal))) await this.discard();
    if (file.size <= PART) {
      return inTurn(() => this.#ask("PUT", {}, { body: file, signal, progress: (sent) => tell(sent / (file.size || 1)) }));
    }
    if (!this.record) await inTurn(() => this.#begin(file, signal));
    const etags = await this.#sendParts(file, tell, signal);
    const parts = etags.map((etag, index) => `<Part><PartNumber>${index + 1}</PartNumber><ETag>${etag}</ETag></Part>`);
    const body = `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`;
    const answer = await this.#ask("POST", { uploadId: this.record.uploadId }, { body, signal }).catch((error) => {
      // The parts are not those of the record: another window has sent some.
      if (error.status === 400) this.#keep({ ...this.record, parts: {} });
      throw error;
    });
    // It may begin with success and end with an error.
    if (!element(answer, "CompleteMultipartUploadResult")) throw new Error(element(answer, "Message") ?? this.place.broken);
    this.#keep(null);
  }

  async #goesOnWith(file, signal) {
    const { uploadId, size, modified } = this.record;
    if (size !== file.size || modified !== file.lastModified) return false;
    return this.#ask("GET", { uploadId, "max-parts": 1 }, { signal }).then(() => true, (error) => error.status !== 404);
  }

  async #begin(file, signal) {
    signal.throwIfAborted();
    // It is not broken off, or nobody would know the id. The type goes with this request; the parts have none.
    const answer = await this.#ask("POST", { uploads: "" }, { body: new Blob([], { type: file.type }) });
    const partSize = Math.max(PART, Math.ceil(file.size / MOST_PARTS));
    this.#keep({ uploadId: element(answer, "UploadId"), size: file.size, modified: file.lastModified, partSize, parts: {} });
  }

  /** Resolves to the ETags. After a failure no part is on its way any more. */
  async #sendParts(file, tell, outer) {
    const { uploadId, partSize, parts } = this.record;
    const failure = new AbortController();
    const signal = AbortSignal.any([outer, failure.signal]);
    const sent = new Array(Math.ceil(file.size / partSize)).fill(0);
    const part = async (index) => {
      signal.throwIfAborted();
      const body = file.slice(index * partSize, (index + 1) * partSize);
      const progress = (bytes) => {
        sent[index] = bytes;
        tell(sent.reduce((sum, more) => sum + more) / file.size);
      };
      const crc = await crc32(body);
      if (parts[index]?.crc !== crc) {
        delete parts[index];
        const answer = await this.#ask("PUT", { uploadId, partNumber: index + 1 }, { body, progress, signal });
        parts[index] = { crc, etag: answer.getResponseHeader("etag") };
        this.#keep(this.record);
      }
      progress(body.size);
      return parts[index].etag;
    };
    const etags = await Promise.all(sent.map((_, index) => inTurn(() => part(index)).catch((error) => failure.abort(error))));
    signal.throwIfAborted();
    return etags;
  }
}
