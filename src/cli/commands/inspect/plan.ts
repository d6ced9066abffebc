/** Describes what `inspect` should do with a log or snapshot, as selected by its flags. */
import type { ListPlan } from "./list.ts";
import type { StateOptions } from "./state.ts";

export type InspectPlan =
  | { readonly kind: "verify" | "summary" }
  | { readonly kind: "diff"; readonly other: string }
  | ({ readonly kind: "state" } & StateOptions)
  | ({ readonly kind: "list" } & ListPlan)
  | ({ readonly kind: "follow" } & ListPlan);
