/**
 * Tracks the Keyv instances that use one store. A store has one `namespace`, which each instance
 * overwrites, and no call says which instance it comes from.
 *
 * - A new Keyv 5 adds an error listener, and then sets the namespace. It adds the namespace to the
 *   keys itself, so only `clear` is ambiguous.
 * - A new Keyv 6 reads `capabilities`, and adds a listener. It then sets the namespace, or reads it
 *   if it has none. It leaves the keys to the store, so a second namespace must be refused.
 */
import { invalidArgument } from "../options.ts";

/** The last step of an instance that is being created. An application can add a listener too. */
type Step = "none" | "keyv-6-found" | "keyv-6-listens" | "other-listens";

/** @internal */
export class Instances {
  #step: Step = "none";
  #listenerCount = 0;
  #hasKeyv6 = false;
  #keyv6Count = 0;
  #namespace: string | undefined;
  /** The namespaces of Keyv 5. */
  readonly #namespaces = new Set<string | undefined>();

  addKeyv6(): void {
    if (!this.#hasKeyv6 && this.#namespace) throw mixedVersionsError();
    this.#hasKeyv6 = true;
    this.#step = "keyv-6-found";
  }

  addListener(): void {
    this.#listenerCount += 1;
    this.#step = this.#step === "keyv-6-found" ? "keyv-6-listens" : "other-listens";
  }

  setNamespace(namespace: string | undefined): void {
    if (this.#hasKeyv6) this.#admitNamespace(namespace);
    else this.#namespaces.add(namespace);
    this.#namespace = namespace;
  }

  /** Answers a read of the store's `namespace`. */
  readNamespace(): string | undefined {
    if (this.#step === "keyv-6-listens") this.#admitNamespace(undefined);
    return this.#namespace;
  }

  /** Throws if the namespace would also change that of another instance. */
  #admitNamespace(namespace: string | undefined): void {
    const step = this.#step;
    this.#step = "none";
    if (step === "other-listens") throw mixedVersionsError();
    const isNew = step === "keyv-6-listens";
    const hasOthers = this.#keyv6Count > (isNew ? 0 : 1);
    if (hasOthers && (namespace || "") !== (this.#namespace || "")) throw secondNamespaceError();
    if (isNew) this.#keyv6Count += 1;
  }

  /** The namespace that was set last. */
  get namespace(): string | undefined {
    return this.#namespace;
  }

  get hasKeyv5(): boolean {
    return this.#namespaces.size > 0;
  }

  get hasKeyv6(): boolean {
    return this.#hasKeyv6;
  }

  /** Whether a call can come from an instance whose namespace is not `namespace`. */
  get isNamespaceAmbiguous(): boolean {
    return this.#listenerCount > 1 && this.#namespaces.size > 1;
  }

  /** Returns whether the key starts with a namespace of Keyv 5. */
  addsNamespaceTo(key: string): boolean {
    for (let end = key.indexOf(":"); end >= 0; end = key.indexOf(":", end + 1))
      if (this.#namespaces.has(key.slice(0, end))) return true;
    return false;
  }
}

const mixedVersionsError = (): Error =>
  invalidArgument(
    "KeyvBoat: with Keyv 6, pass `namespace` to `new Keyv`, and do not share the store with Keyv 5",
  );

const secondNamespaceError = (): Error =>
  invalidArgument(
    "KeyvBoat: another Keyv uses this store with a different namespace; give each instance its own `new KeyvBoat(…)`, with the same options to keep its values",
  );
