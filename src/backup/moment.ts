/** The state of a backup that a restore brings back. */
import type { Revision } from "../base/ids.ts";

export type Moment =
  | { readonly kind: "latest" }
  | { readonly kind: "revision"; readonly revision: Revision }
  | { readonly kind: "time"; readonly timeMs: number };
