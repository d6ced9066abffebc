/** What `measure cache-messages` and the applications that it starts tell each other. */

/** An application reads one load per line, and answers with its calls per second. */
export type Load = {
  readonly callers: number;
  readonly valueBytes: number;
  readonly durationMs: number;
} & ({ readonly kind: "cache"; readonly writePercent: number } | { readonly kind: "messages" });
