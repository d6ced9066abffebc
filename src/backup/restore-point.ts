/** A restore point: the latest state in a backup, or the state at a given revision or time. */
import type { Revision } from "../base/ids.ts";

export type RestorePoint =
  | { readonly kind: "latest" }
  | { readonly kind: "revision"; readonly revision: Revision }
  | { readonly kind: "time"; readonly timeMs: number };
