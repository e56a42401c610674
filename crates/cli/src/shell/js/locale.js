// The engine has no `Intl`, and its own methods ignore the locale. These follow en-US, and refuse what they cannot do.

import { extend } from "./host.js";
import { quiet } from "./regexp.js";

/** @type {(method: string, locale?: string, options?: object, known?: string[]) => void} */
function check(method, locale = "en", options = {}, known = []) {
  const other = quiet(/^en(-US)?$/).test(locale) ? Object.keys(options).find((name) => !known.includes(name)) : locale;
  if (other) throw new RangeError(`${method} does not support ${other}: the shell has no Intl`);
}

/** @type {((text: string) => string)[]} Letters decide first, then accents, and then lower case comes before upper case. */
const SORT_KEYS = [
  (text) => text.replace(quiet(/\p{M}/gu), "").toLowerCase().replace(quiet(/[^\p{L}\p{N}]/gu), "\0$&"),
  (text) => text.toLowerCase(),
  (text) => text.replace(quiet(/\p{Ll}/gu), "0"),
];
/** How many of these keys a `sensitivity` compares. */
const KEY_COUNTS = { base: 1, accent: 2, variant: 3 };

/** @type {(text: string) => string} Puts its length before each number, so that 9 sorts before 10. */
const withLengths = (text) => text.replace(quiet(/0*(\d+)/g), (_, digits) => `${digits.length}`.padStart(10, "0") + digits);

extend(String.prototype, {
  /** @param {string} other @param {string} [locale] @param {object} [options] */
  localeCompare(other, locale, options) {
    check("localeCompare", locale, options, ["numeric", ...(options?.sensitivity in KEY_COUNTS ? ["sensitivity"] : [])]);
    let texts = [this, other].map((text) => String(text).normalize("NFD"));
    if (options?.numeric) texts = texts.map(withLengths);
    for (const key of SORT_KEYS.slice(0, KEY_COUNTS[options?.sensitivity])) {
      const [a, b] = texts.map(key);
      if (a !== b) return a < b ? -1 : 1;
    }
    return 0;
  },
});

extend(Number.prototype, {
  /** @param {string} [locale] @param {{minimumFractionDigits?: number, maximumFractionDigits?: number}} options */
  toLocaleString(locale, options = {}) {
    check("toLocaleString", locale, options, ["minimumFractionDigits", "maximumFractionDigits"]);
    const { minimumFractionDigits: least = 0, maximumFractionDigits: most = Math.max(least, 3) } = options;
    if (!(Math.abs(this) < 1e21)) return String(this);
    const [whole, digits = ""] = this.toFixed(most).split(".");
    const fraction = digits.replace(quiet(/0+$/), "").padEnd(least, "0");
    return whole.replace(quiet(/\d(?=(\d{3})+$)/g), "$&,") + (fraction && `.${fraction}`);
  },
});

/** @type {(date: Date) => string} */
const day = (date) => `${date.getMonth() + 1}/${date.getDate()}/${date.getFullYear()}`;
/** @type {(date: Date) => string} */
const time = (date) => `${date.getHours() % 12 || 12}${date.toTimeString().slice(2, 8)} ${date.getHours() < 12 ? "AM" : "PM"}`;

for (const [name, parts] of Object.entries({ toLocaleDateString: [day], toLocaleTimeString: [time], toLocaleString: [day, time] })) {
  Date.prototype[name] = function (locale, options) {
    check(name, locale, options);
    return isNaN(this) ? "Invalid Date" : parts.map((part) => part(this)).join(", ");
  };
}
