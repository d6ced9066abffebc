/**
 * Tests the session store with the real Express and Fastify. One server pauses a request before or
 * after each of its calls to the store, while a second server logs the user in or out, or the
 * session expires.
 */
import { describe, expect, onTestFinished, setSystemTime, test } from "bun:test";
import { createHmac } from "node:crypto";
import { once } from "node:events";
import { join } from "node:path";
import fastifyCookie from "@fastify/cookie";
import fastifySession from "@fastify/session";
import express from "express";
import session from "express-session";
import fastify from "fastify";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { useWarnings } from "../library/jobs/support.ts";
import { times, useBench } from "../library/recipe-support.ts";
import { call, hourMs, minuteMs } from "./session-support.ts";

const t = useBench();
const warnings = useWarnings();
const manual = await Bun.file(join(import.meta.dir, "../../../docs/guides/sessions.md")).text();
const secret = "s".repeat(32);
const common = () => ({
  secret,
  saveUninitialized: false,
  cookie: { maxAge: hourMs, secure: false },
});

const expressWith = (options: object) => async (store, handle) => {
  const app = express().use(session({ ...common(), store, ...options }));
  app.get("/:id", async (request, response) => response.send(await handle(request)));
  const server = app.listen(0, "127.0.0.1");
  await once(server, "listening");
  return server;
};

const fastifyWith = (options: object) => async (store, handle) => {
  const app = fastify().register(fastifyCookie);
  app.register(fastifySession, { ...common(), store, ...options });
  await app.get("/:id", handle).listen({ port: 0, host: "127.0.0.1" });
  return app.server;
};

/** The cookie that a browser would get if the response's headers were sent now. */
function cookieOf({ id, encryptedSessionId }): string {
  if (encryptedSessionId) return `sessionId=${encodeURIComponent(encryptedSessionId)}`;
  const signature = createHmac("sha256", secret).update(id).digest("base64").replace(/=+$/, "");
  return `connect.sid=${encodeURIComponent(`s:${id}.${signature}`)}`;
}

/** Starts a server. `pause` is awaited around the calls to the store, and before the handler. */
async function startSite(listen, boat, pause = async () => {}) {
  const store = new BoatStore(boat);
  for (const method of ["get", "set", "touch", "compareAndSet", "destroy"]) {
    const original = store[method].bind(store);
    store[method] = (...args) => {
      const callback = args.pop();
      // Fastify checks the expiry of a session in the callback of `get`, with no time in between.
      const resume = (...outcome) =>
        method === "get" ? callback(...outcome) : pause().then(() => callback(...outcome));
      void pause().then(() => original(...args, resume));
    };
  }
  const actions = [];
  const server = await listen(store, async (request) => {
    await pause();
    await actions[request.params.id](request);
    return request.session?.user ?? "guest";
  });
  onTestFinished(() => void server.close().closeAllConnections());
  /** Runs an action in a request, and returns the user and the response's cookie. */
  return async (cookie: string, action = (_request): unknown => undefined) => {
    const url = `http://127.0.0.1:${server.address().port}/${actions.push(action) - 1}`;
    const response = await fetch(url, { headers: { cookie } });
    const user = await response.text();
    expect([response.status, user]).toEqual([200, user]);
    return { user, cookie: response.headers.get("set-cookie")?.split(";")[0] };
  };
}

/** Lets time pass for both the cluster and the middleware. */
async function wait(ms: number): Promise<void> {
  onTestFinished(() => void setSystemTime());
  await t.cluster.skip(ms);
  setSystemTime(Date.now() + ms);
}

const logIn = (user: string) => async (request) => {
  await call(request.session, "regenerate");
  request.session.user = user;
};

/** Both packages report to a handler that its session is gone. */
function ignoreMissing(error): void {
  if (error.code !== "ENOENT" && error.message !== "failed to load session") throw error;
}

/** What the paused request does before it ends. `sendCookie` gives the browser the current cookie. */
const handlers = {
  "only reads": async () => {},
  "changes the session": async (request) => {
    request.session.cart = 1;
  },
  "saves, reloads and changes the session": async (request) => {
    await call(request.session, "save").catch(ignoreMissing);
    await call(request.session, "reload").catch(ignoreMissing);
    request.session.cart = 1;
  },
  "logs in, saves and changes the session": async (request, sendCookie) => {
    await logIn("ann")(request)
      .then(() => call(request.session, "save"))
      .then(() => sendCookie(cookieOf(request.session)), ignoreMissing);
    request.session.cart = 1;
  },
};

/** What happens during the pause. Each event ends the session of the cookie that it is given. */
const events = {
  "a logout by `destroy`": (visit, cookie) =>
    visit(cookie, ({ session }) => call(session, "destroy")),
  "a logout by `regenerate`": (visit, cookie) =>
    visit(cookie, ({ session }) => call(session, "regenerate")),
  "a logout by `maxAge = 0`": (visit, cookie) =>
    visit(cookie, ({ session }) => Object.assign(session.cookie, { maxAge: 0 })),
  "a login": (visit, cookie) => visit(cookie, logIn("bob")),
  "an expiry": () => wait(61 * minuteMs),
};

describe.each([
  ["express-session", expressWith({ resave: false })],
  ["express-session with `resave`", expressWith({ resave: true })],
  ["@fastify/session", fastifyWith({})],
])("%s", (_, listen) => {
  test("a session keeps its changes while it is used, and expires when it is idle [slow]", async () => {
    const visit = await startSite(listen, t.boat);
    const { cookie } = await visit("", logIn("ann"));
    await visit(cookie, ({ session }) => Object.assign(session, { user: "bob" }));
    for (const user of ["bob", "bob", "guest"]) {
      await wait((user === "guest" ? 61 : 50) * minuteMs);
      const visits = await Promise.all(times(5, () => visit(cookie)));
      expect(visits).toMatchObject(times(5, () => ({ user })));
    }
    expect([await t.boat.count({ prefix: "express-session/" }), warnings]).toEqual([0, []]);
  });

  const eventNames = sampled(Object.keys(events), 5);
  test.each(eventNames)("%s at any point of a request is final", async (event) => {
    let pause: () => Promise<void>;
    const visitPaused = await startSite(listen, t.boat, () => pause());
    const visit = await startSite(listen, t.other);
    for (const [name, handle] of Object.entries(handlers))
      for (let point = 0; ; point++) {
        let { cookie } = await visit("", logIn("ann"));
        let [passed, ended, next] = [0, undefined, undefined];
        pause = async () => {
          if (passed++ !== point) return;
          ended = cookie;
          next = await events[event](visit, cookie);
        };
        await visitPaused(cookie, (request) => handle(request, (sent) => (cookie = sent)));
        if (ended === undefined) {
          expect([point >= 4, (await visit(cookie)).user]).toEqual([true, "ann"]);
          break;
        }
        expect([name, point, (await visit(ended)).user]).toEqual([name, point, "guest"]);
        if (event === "a login")
          expect([name, point, (await visit(next.cookie)).user]).toEqual([name, point, "bob"]);
      }
    expect(warnings).toEqual([]);
  });
});

test("with the manual's routes, another process sees a login and a logout at the redirect", async () => {
  const [, routes] = /```js\n(app\.post.*?)```/s.exec(manual);
  const app = express().use(session({ ...common(), store: new BoatStore(t.boat), resave: false }));
  new Function("app", "checkPassword", routes)(app, (_, response, next) => {
    response.locals.user = "ann";
    next();
  });
  const server = app.listen(0, "127.0.0.1");
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, "listening");
  const visit = await startSite(expressWith({ resave: false }), t.other);
  let cookie = "";
  for (const [path, user] of [
    ["login", "ann"],
    ["logout", "guest"],
  ]) {
    const url = `http://127.0.0.1:${server.address().port}/${path}`;
    const response = await fetch(url, { method: "POST", headers: { cookie }, redirect: "manual" });
    cookie ||= response.headers.get("set-cookie").split(";")[0];
    expect([response.status, (await visit(cookie)).user]).toEqual([302, user]);
  }
});

describe("@fastify/session", () => {
  test("requests succeed if the cookie has expired, and the key expires during them", async () => {
    let pauses = Number.NEGATIVE_INFINITY;
    const visit = await startSite(fastifyWith({}), t.boat, async () => {
      if (++pauses === 2) await t.cluster.skip("2h");
    });
    // Fastify sets `expires` when a request starts, so after a slow request the key outlives it.
    const slowLogin = async (request) => {
      await logIn("ann")(request);
      request.session.cookie.expires = new Date();
    };
    for (const parallel of [5, 1]) {
      const { cookie } = await visit("", slowLogin);
      if (parallel === 1) pauses = 0;
      const visits = await Promise.all(times(parallel, () => visit(cookie)));
      expect(visits).toMatchObject(times(parallel, () => ({ user: "guest" })));
    }
  });

  test("a slow request that only reads keeps another's change", async () => {
    const visit = await startSite(fastifyWith({}), t.boat);
    const { cookie } = await visit("", logIn("ann"));
    await visit(cookie, () => visit(cookie, ({ session }) => session.set("user", "bob")));
    expect(await visit(cookie)).toMatchObject({ user: "bob" });
  });

  test.each([
    ["renewed", async () => {}, 50 * minuteMs],
    ["extended", ({ session }) => session.options({ maxAge: 9 * hourMs }), 8 * hourMs],
  ])(
    "a slow request that only reads keeps the expiry that another has %s",
    async (_, other, ms) => {
      const visit = await startSite(fastifyWith({}), t.boat);
      const { cookie } = await visit("", logIn("ann"));
      await visit(cookie, async () => {
        await wait(50 * minuteMs);
        await visit(cookie, other);
      });
      await wait(ms);
      expect(await visit(cookie)).toMatchObject({ user: "ann" });
    },
  );

  test.each([
    ["shortens", ({ session }) => session.options({ maxAge: minuteMs }), 2 * minuteMs, "guest"],
    ["extends", ({ session }) => session.options({ maxAge: 9 * hourMs }), 8 * hourMs, "ann"],
    [
      "saves and then shortens",
      ({ session }) => session.save().then(() => session.options({ maxAge: minuteMs })),
      2 * minuteMs,
      "guest",
    ],
  ])("a request that only %s its cookie is saved", async (_, action, ms, user) => {
    const visit = await startSite(fastifyWith({}), t.boat);
    const { cookie } = await visit("", logIn("ann"));
    await wait(minuteMs);
    await visit(cookie, action);
    await wait(ms);
    expect(await visit(cookie)).toMatchObject({ user });
  });

  test("with the manual's cookie options, a user can log in over plain HTTP", async () => {
    const [, literal] = /app\.register\(session.*?cookie: (\{.*?\})/s.exec(manual);
    const options = { cookie: new Function(`return ${literal}`)() };
    const visit = await startSite(fastifyWith(options), t.boat);
    const { cookie } = await visit("", logIn("ann"));
    expect(await visit(cookie)).toMatchObject({ user: "ann" });
  });

  test("with `rolling: false`, only a change renews the session", async () => {
    const visit = await startSite(fastifyWith({ rolling: false }), t.boat);
    const { cookie } = await visit("", logIn("ann"));
    await wait(50 * minuteMs);
    await visit(cookie, ({ session }) => session.set("cart", 1));
    for (const user of ["ann", "guest"]) {
      await wait(50 * minuteMs);
      expect(await visit(cookie)).toMatchObject({ user });
    }
  });
});
