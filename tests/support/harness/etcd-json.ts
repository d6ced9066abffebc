/** A client for etcd's JSON API that can authenticate with a user's token. */

export type EtcdAnswer = { readonly status: number; readonly body: Record<string, unknown> };

export class EtcdJson {
  readonly #address: string;
  readonly #headers: Readonly<Record<string, string>>;

  constructor(address: string, token?: string) {
    this.#address = address;
    this.#headers = token === undefined ? {} : { authorization: token };
  }

  /** Returns a client that talks to another server as the same user. */
  at = (address: string): EtcdJson => new EtcdJson(address, this.#headers["authorization"]);

  async attempt(path: string, request: object = {}): Promise<EtcdAnswer> {
    const response = await fetch(`http://${this.#address}/v3/${path}`, {
      ...{ method: "POST", body: JSON.stringify(request) },
      // Keep-alive is off because a reused connection might point to a server that has since
      // stopped.
      ...{ headers: this.#headers, keepalive: false },
    });
    return { status: response.status, body: await response.json() };
  }

  /**
   * Calls the API and returns the response without its `header` field. Throws if the call fails.
   */
  async call(path: string, request: object = {}): Promise<Record<string, unknown>> {
    const { status, body } = await this.attempt(path, request);
    if (status !== 200) throw new Error(`${path}: ${status} ${JSON.stringify(body)}`);
    const { header: _, ...response } = body;
    return response;
  }

  put = (key: string, value: string): Promise<EtcdAnswer> =>
    this.attempt("kv/put", { key: btoa(key), value: btoa(value) });

  /**
   * Lists all keys with their versions, creation revisions and leases, but without their values.
   */
  allKeys = (): Promise<object> =>
    this.call("kv/range", { key: "AA==", range_end: "AA==", keys_only: true });

  /** Logs in with the password `NAME-password`, and returns a client that uses the user's token. */
  async logIn(name: string): Promise<EtcdJson> {
    const { token } = await this.call("auth/authenticate", { name, password: `${name}-password` });
    return new EtcdJson(this.#address, `${token}`);
  }

  /**
   * Adds a user, and a role with the same name that can read and write the keys under `folder/`.
   */
  async addUser(name: string, folder: string): Promise<void> {
    const perm = { permType: "READWRITE", key: btoa(`${folder}/`), range_end: btoa(`${folder}0`) };
    await this.call("auth/role/add", { name });
    await this.call("auth/role/grant", { name, perm });
    await this.call("auth/user/add", { name, password: `${name}-password` });
    await this.call("auth/user/grant", { user: name, role: name });
  }

  /** Adds the root user, enables authentication, and returns a client that is logged in as root. */
  async enableAuth(): Promise<EtcdJson> {
    await this.addUser("root", "root");
    await this.call("auth/enable");
    return this.logIn("root");
  }

  /**
   * Returns the authentication status, all users with their roles, and all roles with their
   * permissions.
   */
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
