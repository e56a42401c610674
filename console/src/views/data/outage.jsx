// The view Data while a part of the cluster has no majority: it reads the copies that are left, and says so.

import { link } from "../../route.js";

/** With these fields, a command is answered by another copy if there is no primary. */
export const FROM_ANY_COPY = { $readPreference: { mode: "primaryPreferred" } };

/** @param {{summary: string}} props */
export const OutageNotice = ({ summary }) => (
  <p class="notice critical">
    <strong>{summary}.</strong> Where there is no primary, lists and queries come from the copies that are left, which
    may lack the latest writes. <a href={link("overview")}>What to do</a>
  </p>
);
