/**
 * Routing for the web UI. The current route is stored in the URL fragment, for example
 * `#view=keys&folder=config/&name=config/color`.
 *
 * Key names are binary strings and are percent-encoded byte by byte, so any key can be linked to.
 */
import { signal } from "@preact/signals";
import { parentOf } from "../model/folders.ts";

export const views = ["cluster", "keys", "locks", "operation", "queues"] as const;

const fields = ["age", "folder", "find", "from", "group", "name", "queue", "state"] as const;

/** A location in the web UI. Each string field defaults to the empty string. */
export type Route = Readonly<Record<(typeof fields)[number], string>> & {
  readonly view: (typeof views)[number];
  /**
   * The `from` values of the previous pages in a list. They are stored in the browser's history
   * state, not in the URL.
   */
  readonly earlier: readonly string[];
};

export const routeTo = (place: Partial<Route>): Route => ({
  view: "cluster",
  age: "",
  folder: "",
  find: "",
  from: "",
  group: "",
  name: "",
  queue: "",
  state: "",
  earlier: [],
  ...place,
});

export const routeToKey = (name: string): Route =>
  routeTo({ view: "keys", folder: parentOf(name), name });

/**
 * Maximum number of bytes of a key name to put in a URL. A link to a longer key opens a search for
 * the key's first bytes instead of the key itself.
 */
const linkedBytesMax = 1024;

const encode = (name: string): string =>
  name.replace(/[^\w./:@~-]/g, (byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`);

const decode = (text: string): string =>
  text.replace(/%([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(Number.parseInt(hex, 16)));

export function formatRoute(place: Route): string {
  const linked =
    place.name.length > linkedBytesMax ? { ...place, find: place.name, name: "" } : place;
  const given = fields.filter((field) => linked[field] !== "");
  const parts = given.map((field) => `&${field}=${encode(linked[field].slice(0, linkedBytesMax))}`);
  return `#view=${place.view}${parts.join("")}`;
}

/** Parses a URL fragment into a route. `firstView` is used if the fragment does not name a view. */
export function parseRoute(hash: string, firstView: Route["view"] = "cluster"): Route {
  const textOf = (field: string): string =>
    decode(new RegExp(`[#&]${field}=([^&]*)`).exec(hash)?.[1] ?? "");
  return routeTo({
    view:
      views.find((view) => view === textOf("view")) ??
      (textOf("at") === "" ? firstView : "cluster"),
    ...Object.fromEntries(fields.map((field) => [field, textOf(field)])),
  });
}

export const route = signal(routeTo({}));

export function navigate(place: Route, { replaces = false } = {}): void {
  route.value = place;
  history[replaces ? "replaceState" : "pushState"](place, "", formatRoute(place));
}

export function readAddress(firstView: Route["view"]): void {
  const place = history.state as Partial<Route> | null;
  route.value = place === null ? parseRoute(location.hash, firstView) : routeTo(place);
}
