// Corrects the engine's step from local time to UTC, which is wrong by an hour around each change of the clocks.
//
// A clock is a local time in milliseconds, counted as if it were in UTC. The engine takes the zone's offset at the clock, and not at
// the instant that the clock stands for.

import { extend } from "./host.js";

const EngineDate = Date;
const engineParse = Date.parse;
const DAY_MS = 86_400_000;

/** @type {(text: string) => boolean} A day in the form of ISO 8601 is in UTC. */
export const hasZone = (text) => /GMT|UTC|Z$|:[\d.]+ ?([AP]M )?([+-]\d|[A-Z]{2}T)|^\d{4}(-\d\d){0,2}$/.test(text);

/** @type {(instant: number) => number} */
const offsetAt = (instant) => new EngineDate(instant).getTimezoneOffset() * 60_000;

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
  return instant === clock + offsetAt(clock) ? instantOf(clock) : instant;
}

for (const part of ["FullYear", "Month", "Date", "Hours", "Minutes", "Seconds", "Milliseconds"]) {
  Date.prototype[`set${part}`] = function (...values) {
    return this.setTime(instantOf(new EngineDate(this - offsetAt(+this))[`setUTC${part}`](...values)));
  };
}

extend(Date, { parse });
globalThis.Date = EngineDate.prototype.constructor = new Proxy(EngineDate, {
  construct(type, parts, target) {
    if (parts.length > 1) parts = [instantOf(type.UTC(...parts))];
    return Reflect.construct(type, typeof parts[0] === "string" ? [parse(parts[0])] : parts, target);
  },
});
