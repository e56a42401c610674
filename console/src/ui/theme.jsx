// Dark or light. The system's setting applies unless the user has chosen the other one.

import { useState } from "preact/hooks";
import { useEvent } from "../hooks.js";

const CHOICE = "psdb.theme";
const prefersDark = matchMedia("(prefers-color-scheme: dark)");
const ofSystem = () => (prefersDark.matches ? "dark" : "light");
const current = () => localStorage.getItem(CHOICE) ?? ofSystem();

function apply() {
  document.documentElement.style.colorScheme = current();
  dispatchEvent(new Event("themechange"));
}

prefersDark.addEventListener("change", apply);
apply();

/** "dark" or "light". */
export function useTheme() {
  const [theme, setTheme] = useState(current);
  useEvent(window, "themechange", () => setTheme(current()));
  return theme;
}

/** Switches to the other theme. */
export function ThemeButton() {
  const other = useTheme() === "dark" ? "light" : "dark";
  function choose() {
    if (other === ofSystem()) localStorage.removeItem(CHOICE);
    else localStorage.setItem(CHOICE, other);
    apply();
  }
  return (
    <button class="theme" aria-label={`Use the ${other} theme`} title={`Use the ${other} theme`} onClick={choose} />
  );
}
