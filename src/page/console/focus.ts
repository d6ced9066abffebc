/**
 * Keeps keyboard focus near the last focused control, in every view. Browsers drop focus when a
 * control is removed or disabled, for example after a save or delete. Without this module, keyboard
 * users would then be sent back to the top of the page.
 */

export function keepFocus(page: HTMLElement): void {
  /**
   * The most recently focused control, followed by the elements that contained it when it received
   * focus.
   */
  let path: readonly HTMLElement[] = [];
  let wasDisabled = false;
  page.addEventListener("focusin", (event) => {
    path = event.composedPath().filter((target) => target instanceof HTMLElement);
    wasDisabled = false;
  });
  // A user who clicks outside the control is moving focus away on purpose, so focus should not be
  // restored.
  addEventListener("pointerdown", ({ target }) => {
    if (!path[0]?.contains(target as Node)) path = [];
  });
  new MutationObserver(() => {
    const [control] = path;
    if (control === undefined) return;
    const isDisabled = control.matches(":disabled");
    const isEnabledAgain = wasDisabled && !isDisabled;
    wasDisabled = isDisabled;
    if (document.activeElement !== document.body) return;
    if (control.isConnected)
      return isEnabledAgain ? control.focus({ preventScroll: true }) : undefined;
    focusNear(path);
  }).observe(page, { subtree: true, childList: true, attributeFilter: ["disabled"] });
}

/**
 * Moves focus to the innermost section in `path` that is still in the document. If that section has
 * a primary button, the button is focused instead. Simply focusing the next button would be risky,
 * because it could be a delete button.
 */
function focusNear(path: readonly HTMLElement[]): void {
  const area = path.find((element) => element.isConnected && element.matches("section, main"));
  if (area === undefined) return;
  const primary = area.querySelector<HTMLElement>(":scope > .actions > .primary:enabled");
  if (primary === null) area.tabIndex = -1;
  (primary ?? area).focus({ preventScroll: true });
}
