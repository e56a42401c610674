// Whether the cluster can be changed at all. Without a majority of its nodes, the page offers no change.

import { createContext } from "preact";
import { useContext } from "preact/hooks";

/** `hasMajority` of `psdbHealth`. It is true for users who may not ask. */
export const Majority = createContext(true);

/** @returns {boolean} */
export const useMajority = () => useContext(Majority);
