/** Calls of etcd's API as JSON, with a user's token. */

export type EtcdAnswer = { readonly status: number; readonly body: Record<string, unknown> };

export class EtcdJson {
  readonly #address: string;
  readonly #headers: Readonly<Record<string, string>>;

  constructor(address: string, token?: string) {
    this.#address = address;
    this.#headers = token === undefined ? {} : { authorization: token };
  }

  /** The same user at another server. */
  at = (address: string): EtcdJson => new EtcdJson(address, this.#headers["authorization"]);

  async attempt(path: string, request: object = {}): Promise<EtcdAnswer> {
    const response = await fetch(`http://${this.#address}/v3/${path}`, {
      ...{ method: "POST", body: JSON.stringify(request) },
      // A connection that is kept could lead to a server that has ended.
      ...{ headers: this.#headers, keepalive: false },
    });
    return { status: response.status, body: await response.json() };
  }

  /** Throws unless the call succeeds. Returns the response without its header. */
  async call(path: string, request: object = {}): Promise<Record<string, unknown>> {
    const { status, body } = await this.attempt(path, request);
    if (status !== 200) throw new Error(`${path}: ${status} ${JSON.stringify(body)}`);
    const { header: _, ...response } = body;
    return response;
  }

  put = (key: string, value: string): Promise<EtcdAnswer> =>
    this.attempt("kv/put", { key: btoa(key), value: btoa(value) });

  /** With their versions, the revisions of their creation, and their leases. */
  allKeys = (): Promise<object> =>
    this.call("kv/range", { key: "AA==", range_end: "AA==", keys_only: true });

  /** The password of a user is `NAME-password`. */
  async logIn(name: string): Promise<EtcdJson> {
    const { token } = await this.call("auth/authenticate", { name, password: `${name}-password` });
    return new EtcdJson(this.#address, `${token}`);
  }

  /**
   * Adds a user with a role of the same name, which may read and write the keys below `folder/`.
   */
  async addUser(name: string, folder: string): Promise<void> {
    const perm = { permType: "READWRITE", key: btoa(`${folder}/`), range_end: btoa(`${folder}0`) };
    await this.call("auth/role/add", { name });
    await this.call("auth/role/grant", { name, perm });
    await this.call("auth/user/add", { name, password: `${name}-password` });
    await this.call("auth/user/grant", { user: name, role: name });
  }

  /** Adds the user root, and returns its connection. */
  async enableAuth(): Promise<EtcdJson> {
    await this.addUser("root", "root");
    await this.call("auth/enable");
    return this.logIn("root");
  }

  /** All users with their roles, and all roles with their permissions. */
  async usersAndRoles(): Promise<object> {
    const each = async (names: unknown, read: (name: string) => Promise<unknown>) =>
      Object.fromEntries(
        await Promise.all((names as string[]).map(async (name) => [name, await read(name)])),
      );
    const [{ users }, { roles }] = [
      await this.call("auth/user/list"),
      await this.call("auth/role/list"),
    ];
    return {
      status: await this.call("auth/status"),
      users: await each(users, (name) => this.call("auth/user/get", { name })),
      roles: await each(roles, (role) => this.call("auth/role/get", { role })),
    };
  }
}
