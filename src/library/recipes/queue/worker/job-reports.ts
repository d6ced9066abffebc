/** Where the errors of a worker go: all of them to `onError`; without it, those that need attention to the warnings of the process. */
import { type Host, notify } from "../../host.ts";
import { limitedWarnings } from "../../warnings.ts";
import { describeThrown, formatStack, type JobError } from "../job-errors.ts";
import type { Job } from "../job-types.ts";
import type { QueueKeys } from "../jobs.ts";
import type { TakenJob } from "./taken-job.ts";

type OnError = (error: unknown, job?: Job) => void;

/** @internal */
export class Reports {
  readonly #host: Host;
  readonly #keys: QueueKeys;
  readonly #onError: OnError | undefined;
  readonly #warn: ReturnType<typeof limitedWarnings>;

  constructor(host: Host, keys: QueueKeys, onError: OnError | undefined) {
    this.#host = host;
    this.#keys = keys;
    this.#onError = onError;
    this.#warn = limitedWarnings(host.clock);
  }

  /** An error of the worker itself. */
  readonly onError = (error: unknown): void => {
    const { message } = describeThrown(error, 0, 0);
    this.#report(error, undefined, () =>
      this.#warn(
        "worker-error",
        `a worker of the queue ${JSON.stringify(this.#keys.name)} continues after an error: ${message}`,
      ),
    );
  };

  /** The job keeps the error, and has another attempt. */
  onRetried(error: unknown, job: TakenJob): void {
    this.#report(error, job, () => undefined);
  }

  onFailed(error: unknown, job: TakenJob, described: JobError): void {
    this.#report(error, job, () =>
      this.#warn(
        "job-failed",
        `${job.name} has failed: ${described.message}`,
        formatStack(described),
      ),
    );
  }

  /** The job is repeated or held up, and that is no attempt. */
  onSetback(error: Error & { readonly code: string }, job: TakenJob, consequence: string): void {
    this.#report(error, job, () =>
      this.#warn(error.code, `${job.name} ${consequence}: ${error.message}`),
    );
  }

  #report(error: unknown, taken: TakenJob | undefined, warn: () => void): void {
    const onError = this.#onError;
    if (this.#host.closed.aborted) return;
    if (onError === undefined) return warn();
    const job = taken?.toJob();
    notify(() => onError(error, job));
  }
}
