/** What the flags of `inspect` ask for, from a log or from a snapshot. */
import type { ListOptions } from "./list.ts";
import type { StateOptions } from "./state.ts";

export type InspectPlan =
  | { readonly kind: "verify" | "summary" }
  | { readonly kind: "diff"; readonly other: string }
  | ({ readonly kind: "state" } & StateOptions)
  | { readonly kind: "list"; readonly options: ListOptions }
  | { readonly kind: "follow"; readonly options: ListOptions };
