/**
 * The place in the console, which is the part of the address after #: `#view=keys&folder=config/&name=config/color`. Names are
 * binary strings, and each byte is encoded on its own, so every key has a link.
 */
import { signal } from "@preact/signals";
import { parentOf } from "../model/folders.ts";

export const views = ["cluster", "keys", "locks", "operation", "queues"] as const;

const fields = ["folder", "find", "from", "group", "name", "queue", "state"] as const;

/** "" is the default of each field. */
export type Route = Readonly<Record<(typeof fields)[number], string>> & {
  readonly view: (typeof views)[number];
  /** `from` of the pages before this one. Only the browser's history has them. */
  readonly earlier: readonly string[];
};

export const routeTo = (place: Partial<Route>): Route => ({
  view: "cluster",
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

/** A key can be longer than an address. Its link then searches for its beginning. */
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

/** `firstView` is that of an address that names none. */
export function parseRoute(hash: string, firstView: Route["view"] = "cluster"): Route {
  const textOf = (field: string): string =>
    decode(new RegExp(`[#&]${field}=([^&]*)`).exec(hash)?.[1] ?? "");
  const place = routeTo({
    view:
      views.find((view) => view === textOf("view")) ??
      (textOf("at") === "" ? firstView : "cluster"),
    ...Object.fromEntries(fields.map((field) => [field, textOf(field)])),
  });
  // The link of an earlier release to the failed jobs of a queue.
  const isOfFailedJobs = place.view === "locks" && place.queue !== "";
  return isOfFailedJobs ? { ...place, view: "queues", state: "failed" } : place;
}

export const route = signal(routeTo({}));

export function navigate(place: Route, { replaces = false } = {}): void {
  route.value = place;
  history[replaces ? "replaceState" : "pushState"](place, "", formatRoute(place));
}

export function readAddress(firstView: Route["view"]): void {
  route.value = (history.state as Route | null) ?? parseRoute(location.hash, firstView);
}
