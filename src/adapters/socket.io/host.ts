/** Gives the adapter, which is bundled separately, the client's clock and its signal for closing. */
import type { Boat } from "../../library/boat.ts";
import type { Host } from "../../library/recipes/host.ts";

/** @internal Returns the host of the whole client, without the namespace. */
export const hostOf = (boat: Boat): Host => boat.scope().root.queue("socket.io").host();
