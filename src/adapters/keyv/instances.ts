/**
 * Tracks the Keyv instances that use one store. Each instance adds an error listener to the store,
 * and so can the application. Keyv 5 then also sets the store's `namespace`, which overwrites
 * the namespace of any other instance.
 */
import { invalidArgument } from "../options.ts";

/** @internal */
export class Instances {
  #listenerCount = 0;
  #hasKeyv6 = false;
  #namespace: string | undefined;
  readonly #namespaces = new Set<string | undefined>();

  addListener(): void {
    this.#listenerCount += 1;
  }

  addKeyv6(): void {
    if (this.#namespace) throw ignoredNamespaceError();
    this.#hasKeyv6 = true;
  }

  setNamespace(namespace: string | undefined): void {
    if (namespace && this.#hasKeyv6) throw ignoredNamespaceError();
    this.#namespace = namespace;
    this.#namespaces.add(namespace);
  }

  /** The namespace that Keyv 5 has set last. */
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

const ignoredNamespaceError = (): Error =>
  invalidArgument(
    "KeyvBoat: Keyv 6 would ignore this store's `namespace`; pass `namespace` to `new Keyv`, and do not share the store with Keyv 5",
  );
