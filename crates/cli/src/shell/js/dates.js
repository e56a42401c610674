// Local time from the program's own time zones. The engine's is wrong by an hour around each change of the clocks, drops the seconds of
// historical offsets, and is UTC on a system without zone files.
//
// A clock is a local time in milliseconds, counted as if it were in UTC.

import { extend, host } from "./host.js";
import { quiet } from "./regexp.js";

const EngineDate = Date;
const engineParse = Date.parse;
const engineOffset = Date.prototype.getTimezoneOffset;
const DAY_MS = 86_400_000;

/** @type {(text: string) => boolean} A day in the form of ISO 8601 is in UTC. */
export const hasZone = (text) => quiet(/GMT|UTC|Z$|:[\d.]+ ?([AP]M )?([+-]\d|[A-Z]{2}T)|^\d{4}(-\d\d){0,2}$/).test(text);

/** @type {(instant: number) => number} The milliseconds by which the clock is behind UTC. */
const offsetAt = (instant) => host("zoneOffset", instant) * -1000;

/** @type {(date: Date) => Date} */
const clockOf = (date) => new EngineDate(date - offsetAt(+date));

/** @type {(clock: number) => number} A clock that occurs twice or never has the offset from before the change. */
function instantOf(clock) {
  const offsets = [offsetAt(clock - DAY_MS), offsetAt(clock + DAY_MS)];
  return clock + (offsets.find((offset) => offsetAt(clock + offset) === offset) ?? offsets[0]);
}

/** @type {(text: string) => number} */
function parse(text) {
  const instant = engineParse(text);
  if (hasZone(text)) return instant;
  const clock = engineParse(`${text}Z`) || engineParse(`${text} UTC`);
  // Whether the engine has read it as a local time shows in the offset that it has added.
  return instant === clock + engineOffset.call(new EngineDate(clock)) * 60_000 ? instantOf(clock) : instant;
}

for (const part of ["FullYear", "Month", "Date", "Hours", "Minutes", "Seconds", "Milliseconds"]) {
  Date.prototype[`get${part}`] = function () {
    return clockOf(this)[`getUTC${part}`]();
  };
  Date.prototype[`set${part}`] = function (...values) {
    return this.setTime(instantOf(clockOf(this)[`setUTC${part}`](...values)));
  };
}

extend(Date.prototype, {
  getDay() {
    return clockOf(this).getUTCDay();
  },
  getTimezoneOffset() {
    return isNaN(this) ? NaN : (offsetAt(+this) / 60_000) | 0;
  },
  toDateString() {
    return clockOf(this).toUTCString().replace(quiet(/, (\d+) (\w+) (\S+).*/), " $2 $1 $3");
  },
  toTimeString() {
    if (isNaN(this)) return "Invalid Date";
    const offset = offsetAt(+this);
    const digits = new EngineDate(Math.abs(offset)).toISOString().slice(11, 16).replace(":", "");
    return `${clockOf(this).toUTCString().slice(-"00:00:00 GMT".length)}${offset > 0 ? "-" : "+"}${digits}`;
  },
  toString() {
    return isNaN(this) ? "Invalid Date" : `${this.toDateString()} ${this.toTimeString()}`;
  },
});
extend(Date, { parse });
globalThis.Date = EngineDate.prototype.constructor = new Proxy(EngineDate, {
  construct(type, parts, target) {
    if (parts.length > 1) parts = [instantOf(type.UTC(...parts))];
    return Reflect.construct(type, typeof parts[0] === "string" ? [parse(parts[0])] : parts, target);
  },
});
