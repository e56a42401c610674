// The last statements for each database. They may contain secrets, so they are only in memory, until the session ends.

const STATEMENTS_MAX = 30;
const statements = new Map();

/** The statements, newest first. */
export const recall = (db) => statements.get(db) ?? [];

/** Adds a statement. */
export function remember(db, text) {
  if (text.trim()) statements.set(db, [...new Set([text, ...recall(db)])].slice(0, STATEMENTS_MAX));
}

/** Forgets all statements. */
export const clearHistory = () => statements.clear();
