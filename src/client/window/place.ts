/**
 * A *place* waits among the small writes on behalf of requests that must not be built in advance,
 * because they start a clock. It is a call with the role "place", and never reaches the core.
 */
import type { Millis } from "../../base/ids.ts";
import type { RequestResult } from "../request.ts";
import type { Wait } from "./backlog.ts";

export type Place = {
  readonly deadline: Millis;
  readonly timeout: "default" | "fixed";
  /** Builds the requests, and passes them to `CallWindow.submitAtOnce`. */
  readonly onSend: () => void;
  /** Called instead of `onSend` if the place is not reached. */
  readonly onResult: (result: RequestResult, wait: Wait | null) => void;
};
