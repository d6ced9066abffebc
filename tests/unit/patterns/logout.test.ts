/** Runs docs/patterns/logout.md with the real Express and Fastify. */
import { describe, expect, onTestFinished, test } from "bun:test";
import { once } from "node:events";
import fastifyCookie from "@fastify/cookie";
import fastifySession from "@fastify/session";
import express from "express";
import session from "express-session";
import fastify from "fastify";
import { BoatStore } from "../../../src/adapters/express-session.ts";
import { sampled } from "../../support/harness/sweep.ts";
import { call } from "../adapters/session-support.ts";
import { requestsOf, useBench } from "../library/recipe-support.ts";
import { fillStore, loadRecipe, restartWithQuota, setupsOf } from "./support.ts";

const t = useBench();
const { currentUser, logIn, logOutEverywhere } = await loadRecipe("logout");
const common = {
  secret: "s".repeat(32),
  saveUninitialized: false,
  cookie: { maxAge: 3_600_000, secure: false },
};

const frameworks = {
  async Express(store, handle) {
    const app = express().use(session({ ...common, store, resave: false, rolling: true }));
    app.get("/", async (request, response) => response.send(await handle(request)));
    const server = app.listen(0, "127.0.0.1");
    await once(server, "listening");
    return server;
  },
  async Fastify(store, handle) {
    const app = fastify().register(fastifyCookie);
    app.register(fastifySession, { ...common, store });
    await app.get("/", handle).listen({ port: 0, host: "127.0.0.1" });
    return app.server;
  },
};

describe.each(Object.entries(frameworks))("%s", (_, listen) => {
  /** Logs in each user with a new browser, and returns functions that visit the site. */
  async function browsersOf(boat, users: readonly string[]) {
    let action = null;
    const server = await listen(new BoatStore(boat), async (request) => {
      await action?.(request);
      return (await currentUser(boat, request.session)) ?? "guest";
    });
    onTestFinished(() => void server.close().closeAllConnections());
    const visit = async (cookie: string, handler) => {
      action = handler;
      const response = await fetch(`http://127.0.0.1:${server.address().port}`, {
        headers: { cookie },
      });
      return { user: await response.text(), cookie: response.headers.get("set-cookie") };
    };
    const browsers = [];
    for (const user of users) {
      const { cookie } = await visit("", async (request) => {
        await call(request.session, "regenerate");
        await logIn(boat, request.session, user);
        await call(request.session, "save");
      });
      browsers.push(async (handler) => (await visit(cookie.split(";")[0], handler)).user);
    }
    return browsers;
  }

  test.each(sampled(setupsOf(t, ["express-session/", "login/"]), 2))(
    "%s, one request logs out only that user",
    async (_, connect) => {
      const boat = await connect();
      const others = ["anna", "ann/1"];
      const browsers = await browsersOf(boat, ["ann", "ann", ...others]);
      const users = () => Promise.all(browsers.map((visit) => visit()));
      expect(await users()).toEqual(["ann", "ann", ...others]);
      expect(await requestsOf(() => logOutEverywhere(boat, "ann"))).toHaveLength(1);
      expect(await users()).toEqual(["guest", "guest", ...others]);
    },
  );

  test("neither a request in flight nor a new login revives a session", async () => {
    const [phone, laptop] = await browsersOf(t.boat, ["ann", "ann"]);
    await phone(async (request) => {
      await logOutEverywhere(t.other, "ann");
      request.session.cart = 1;
    });
    const [tablet] = await browsersOf(t.other, ["ann"]);
    expect([await phone(), await laptop(), await tablet()]).toEqual(["guest", "guest", "ann"]);
  });
});

test("concurrent logins are all valid, and a full store logs them out", async () => {
  await restartWithQuota(t);
  const sessions = [{}, {}, { user: "ann" }];
  await Promise.all([logIn(t.boat, sessions[0], "ann"), logIn(t.other, sessions[1], "ann")]);
  await fillStore(t.boat);
  const users = () => Promise.all(sessions.map((one) => currentUser(t.boat, one)));
  expect(await users()).toEqual(["ann", "ann", null]);
  await logOutEverywhere(t.boat, "ann");
  expect(await users()).toEqual([null, null, null]);
});
