/**
 * The functions that the other entry points share with the library, but that applications must not
 * use. The package builds this file as `rusty-boat/internal`, which has no types and can change in
 * any release.
 */
export { isWidePrefix } from "./connection/named-keys.ts";
export { checkFields, checkMissingValues } from "./library/arguments.ts";
export { OutageGuard } from "./library/host/outage-guard.ts";
export { StoreTime } from "./library/host/store-time.ts";
export { checkWidePrefix } from "./library/namespace.ts";
export { counterKeysOf } from "./library/recipes/window-counter.ts";
export { keysOfSecret } from "./library/target.ts";
