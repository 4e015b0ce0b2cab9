// Runs before a behaviour's code. Adds the globals that QuickJS lacks, and returns a function that finds a script's `turn`.
(log, random, encodingOf, decode, encode) => {
  const define = (object, name, value) => Object.defineProperty(object, name, { value, writable: true, configurable: true });

  globalThis.console = { log, info: log, warn: log, error: log, debug: log };
  // The state of the built-in generator would be restored with the heap, and give every turn the same numbers.
  define(Math, "random", random);

  define(globalThis, "TextEncoder", class TextEncoder {
    get encoding() {
      return "utf-8";
    }

    encode(text = "") {
      return new Uint8Array(encode(`${text}`.toWellFormed()));
    }

    encodeInto(text, bytes) {
      const progress = { read: 0, written: 0 };
      for (const character of `${text}`) {
        const encoded = this.encode(character);
        if (progress.written + encoded.length > bytes.length) break;
        bytes.set(encoded, progress.written);
        progress.read += character.length;
        progress.written += encoded.length;
      }
      return progress;
    }
  });

  define(globalThis, "TextDecoder", class TextDecoder {
    constructor(label = "utf-8", { fatal = false, ignoreBOM = false } = {}) {
      const encoding = encodingOf(`${label}`);
      if (!encoding) throw new RangeError(`unknown encoding ${label}`);
      Object.assign(this, { encoding, fatal: !!fatal, ignoreBOM: !!ignoreBOM });
    }

    decode(input = new ArrayBuffer(0), { stream = false } = {}) {
      if (stream) throw new TypeError("TextDecoder does not support the option stream");
      const buffer = ArrayBuffer.isView(input) ? input.buffer.slice(input.byteOffset, input.byteOffset + input.byteLength) : input;
      if (!(buffer instanceof ArrayBuffer)) throw new TypeError("TextDecoder needs an ArrayBuffer or a typed array");
      const text = decode(this.encoding, buffer, this.fatal, this.ignoreBOM);
      if (typeof text !== "string") throw new TypeError(`the data is not valid ${this.encoding}`);
      return text;
    }
  });

  // The locale-sensitive methods throw if they get a locale or options, which QuickJS would ignore.
  for (const [sample, first, ...names] of [
    [new Date(0), 0, "toLocaleString", "toLocaleDateString", "toLocaleTimeString"],
    [0, 0, "toLocaleString"],
    [0n, 0, "toLocaleString"],
    [[], 0, "toLocaleString"],
    [Object.getPrototypeOf(new Uint8Array(0)), 0, "toLocaleString"],
    ["", 0, "toLocaleLowerCase", "toLocaleUpperCase"],
    ["", 1, "localeCompare"],
  ]) {
    for (const name of names) {
      const original = sample[name];
      Object.getPrototypeOf(sample)[name] = function (...values) {
        if (values.slice(first).some((value) => value !== undefined)) {
          throw new RangeError(`${name} supports no locale and no options such as timeZone; dates are in UTC, and the input has localTime`);
        }
        return original.apply(this, values);
      };
    }
  }

  // A `const` or `let` is not a property of the global object.
  return () => typeof turn === "function" && turn;
};
