/** A rejected promise that records whether its caller has handled the error. */

/**
 * @internal Never causes an unhandled rejection. Instead, its creator checks `isHandled` later and
 * reports an ignored error in some other way.
 */
export class ObservedRejection extends Promise<never> {
  isHandled = false;
  readonly error: unknown;

  /** Promises derived with `then` are ordinary promises. */
  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  constructor(error: unknown) {
    super((_, reject) => reject(error));
    this.error = error;
    super.then(undefined, () => undefined);
  }

  /** `await`, `catch` and `Promise.all` all call this method, because the class is a subclass. */
  override then<Fulfilled = never, Rejected = never>(
    onFulfilled?: ((value: never) => Fulfilled | PromiseLike<Fulfilled>) | null,
    onRejected?: ((error: unknown) => Rejected | PromiseLike<Rejected>) | null,
  ): Promise<Fulfilled | Rejected> {
    if (typeof onRejected === "function") this.isHandled = true;
    return super.then(onFulfilled, onRejected);
  }
}
