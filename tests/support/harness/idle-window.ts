/** A window for tests whose requests go to a fake client, so that it never has a backlog. */
import { CallWindow } from "../../../src/client/window/call-window.ts";

export const idleWindow = () =>
  new CallWindow({ now: 0, store: null, deliveryListeners: new Set(), totalBlockedMs: () => 0 });
