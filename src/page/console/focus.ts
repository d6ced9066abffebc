/**
 * A browser drops the focus when its control is removed or disabled, as by a save or a deletion. The keyboard would then begin
 * again at the top of the page. This keeps the focus near that control, in all views.
 */

export function keepFocus(page: HTMLElement): void {
  /** The control that had the focus last, and its ancestors at that time. */
  let path: readonly HTMLElement[] = [];
  let wasDisabled = false;
  page.addEventListener("focusin", (event) => {
    path = event.composedPath().filter((target) => target instanceof HTMLElement);
    wasDisabled = false;
  });
  // A click on a text drops the focus on purpose.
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

/** Not the next button, which can be that of a deletion. */
function focusNear(path: readonly HTMLElement[]): void {
  const area = path.find((element) => element.isConnected && element.matches("section, main"));
  if (area === undefined) return;
  const primary = area.querySelector<HTMLElement>(":scope > .actions > .primary:enabled");
  if (primary === null) area.tabIndex = -1;
  (primary ?? area).focus({ preventScroll: true });
}
