/** The action that the flags of `inspect` request for a log or snapshot. */
import type { ListPlan } from "./list.ts";
import type { StateOptions } from "./state.ts";

export type InspectPlan =
  | { readonly kind: "verify" | "summary" }
  | { readonly kind: "diff"; readonly other: string }
  | ({ readonly kind: "state" } & StateOptions)
  | ({ readonly kind: "list" } & ListPlan)
  | ({ readonly kind: "follow" } & ListPlan);
