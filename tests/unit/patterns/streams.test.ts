/** Runs docs/patterns/streams.md with the real packages, on two instances and through faults. */
import { beforeEach, describe, expect, onTestFinished, spyOn, test } from "bun:test";
import { createTRPCClient, httpSubscriptionLink } from "@trpc/client";
import { initTRPC, TRPCError, tracked } from "@trpc/server";
import { fetchRequestHandler } from "@trpc/server/adapters/fetch";
import { EventSource } from "eventsource";
import { buildSchema, parse, subscribe } from "graphql";
import { createResumableStreamContext } from "resumable-stream/generic";
import { times, useBench } from "../library/recipe-support.ts";
import { loadRecipe } from "./support.ts";

const t = useBench();
beforeEach(() => t.restart({ nodes: 3 }));
const { eventStream, publishAnswer, readAnswer, postEvents, postAdded, streamClients } =
  await loadRecipe("streams", { TRPCError, tracked });

const kept = { keepMs: 3_600_000, timeoutMs: 60_000 };
const texts = times(12, (at) => `line ${at}\n\ndata: é`);

const faults = Object.entries({
  "a killed leader": async () => t.cluster.kill((await t.boat.status()).leader),
  "an outage of ten seconds": async () => {
    for (const node of [1, 2]) t.cluster.pause(node);
    return async () => {
      await t.cluster.advance("10s");
      for (const node of [1, 2]) t.cluster.resume(node);
    };
  },
});

/** Lets simulated time pass, and real events run, until the condition holds. */
async function until(isDone: () => boolean): Promise<void> {
  for (const end = t.cluster.now + 120_000; !isDone(); await t.cluster.advance(20)) {
    expect(t.cluster.now).toBeLessThan(end);
    await new Promise((resolve) => setImmediate(resolve));
  }
}

/** Sends a third of the texts before the fault, a third during it, and the rest afterwards. */
async function sendThrough(fault, { send, received, onFault = () => {} }): Promise<void> {
  texts.slice(0, 4).forEach((text) => void send(text));
  await until(() => received() >= 4);
  const end = await fault();
  onFault();
  texts.slice(4, 8).forEach((text) => void send(text));
  await end?.();
  texts.slice(8).forEach((text) => void send(text));
  await until(() => received() >= texts.length);
}

/** Returns an `EventSource` class whose requests go to the two instances in turn. */
function balancer(serve: (boat, request: Request) => Response | Promise<Response>) {
  const cuts: (() => void)[] = [];
  const fetch = async (url, { headers, signal }) => {
    const connection = new AbortController();
    const request = new Request(url, {
      headers,
      signal: AbortSignal.any([signal, connection.signal]),
    });
    const response = await serve([t.boat, t.other][cuts.length % 2], request);
    cuts.push(() => connection.abort());
    // A browser would wait for seconds before it reconnects.
    const start = (controller) => controller.enqueue(new TextEncoder().encode("retry: 0\n\n"));
    const body = response.body.pipeThrough(new TransformStream({ start }), {
      signal: connection.signal,
    });
    return new Response(body, response);
  };
  class Source extends EventSource {
    constructor(url = "http://localhost/") {
      super(url, { fetch });
      onTestFinished(() => this.close());
    }
  }
  return { Source, cuts };
}

/** Waits until a subscription that starts with new messages is open. */
const subscribed = () => t.cluster.advance("1s");

function silenceErrors() {
  const spy = spyOn(console, "error").mockImplementation(() => {});
  onTestFinished(() => spy.mockRestore());
}

function openEvents(channel: string, fromOldest?: boolean) {
  const { Source, cuts } = balancer((boat, request) =>
    eventStream(boat, channel, request, fromOldest),
  );
  return { source: new Source(), cuts };
}

function openTrpc(input?: object) {
  const { router, procedure } = initTRPC.create();
  const { Source, cuts } = balancer((boat, req) => {
    const posts = procedure.input((given) => given).subscription(postEvents(boat));
    return fetchRequestHandler({ endpoint: "", req, router: router({ posts }) });
  });
  const links = [httpSubscriptionLink({ url: "http://localhost", EventSource: Source })];
  const [posts, errors] = [[], []];
  createTRPCClient({ links }).posts.subscribe(input, {
    onData: ({ data }) => posts.push(data.text),
    onError: ({ data }) => errors.push(data.code),
  });
  return { posts, errors, cuts };
}

function subscribeToGraphql(boat, after: string | null) {
  const schema = buildSchema(
    "type Post { text: String, cursor: ID } type Query { a: Int } type Subscription { postAdded(after: ID): Post }",
  );
  Object.assign(schema.getSubscriptionType().getFields().postAdded, postAdded(boat));
  const document = parse("subscription($after: ID) { postAdded(after: $after) { text cursor } }");
  return subscribe({ schema, document, variableValues: { after } });
}

/** Returns a stream of texts, and its controller. */
function model() {
  let controller: ReadableStreamDefaultController<string>;
  const stream = new ReadableStream<string>({
    start(own) {
      controller = own;
    },
  });
  return { stream, controller };
}

function collect(stream) {
  const reader = { text: "", isDone: false };
  void (async () => {
    for await (const text of stream) reader.text += text;
    reader.isDone = true;
  })();
  return reader;
}

const sendPost = (text) => t.other.publish("posts", { text }, kept);

describe.each(faults)("through %s", (_, fault) => {
  test("server-sent events arrive once and in order, although the browser changes instances", async () => {
    silenceErrors();
    const { source, cuts } = openEvents("posts");
    const posts = [];
    source.addEventListener("message", ({ data }) => posts.push(JSON.parse(data).text));
    await until(() => cuts.length === 1);
    await subscribed();
    await sendThrough(fault, { send: sendPost, received: () => posts.length, onFault: cuts[0] });
    expect([posts, cuts.length > 1]).toEqual([texts, true]);
  });

  test("an answer is whole on the first page, and on a page that is loaded later", async () => {
    const { stream, controller } = model();
    const published = publishAnswer(t.boat, "answers/1", stream);
    const [first, later, results] = [[], [], []];
    const read = (into) =>
      readAnswer(openEvents("answers/1", true).source, (text) => into.push(text), 600_000).then(
        (isWhole) => results.push(isWhole),
      );
    void read(first);
    await sendThrough(fault, {
      send: (text) => controller.enqueue(text),
      received: () => first.length,
    });
    controller.close();
    await published;
    void read(later);
    await until(() => results.length === 2);
    expect([first, later, results]).toEqual([texts, texts, [true, true]]);
  });

  test("tRPC's client gets each event once, although it changes instances", async () => {
    const { posts, errors, cuts } = openTrpc();
    await until(() => cuts.length === 1);
    await subscribed();
    await sendThrough(fault, { send: sendPost, received: () => posts.length, onFault: cuts[0] });
    expect([posts, errors, cuts.length > 1]).toEqual([texts, [], true]);
  });

  test("a GraphQL subscription gets each event, and another instance resumes at a cursor", async () => {
    const results = await subscribeToGraphql(t.boat, null);
    const posts = [];
    void (async () => {
      for await (const { data } of results) posts.push(data.postAdded);
    })();
    await sendThrough(fault, { send: sendPost, received: () => posts.length });
    await results.return();
    const resumed = await subscribeToGraphql(t.other, posts[4].cursor);
    expect((await resumed.next()).value.data.postAdded.text).toBe(texts[5]);
    await resumed.return();
    expect(posts.map(({ text }) => text)).toEqual(texts);
  });

  test("resumable-stream finishes the first stream and a resumed one", async () => {
    const [first, second] = [t.boat, t.other].map((boat) =>
      createResumableStreamContext({ waitUntil: null, ...streamClients(boat) }),
    );
    const { stream, controller } = model();
    const own = collect(await first.resumableStream("answer", () => stream));
    const resuming = second.resumableStream("answer", () => expect.unreachable()).then(collect);
    await subscribed();
    const resumed = await resuming;
    const received = () => resumed.text.split("é").length - 1;
    await sendThrough(fault, { send: (text) => controller.enqueue(text), received });
    controller.close();
    await until(() => own.isDone && resumed.isDone);
    expect([own.text, resumed.text]).toEqual(times(2, () => texts.join("")));
    expect(await second.resumableStream("answer", () => expect.unreachable())).toBeNull();
  });
});

test("an expired or malformed ID is reported as a gap, and not retried", async () => {
  const { id } = await t.boat.publish("posts", {}, { keepMs: 1000 });
  await t.cluster.advance("5s");
  for (const lastEventId of [id, "<script>"]) {
    const request = new Request("http://localhost/", { headers: { "last-event-id": lastEventId } });
    const reader = collect(
      eventStream(t.other, "posts", request).body.pipeThrough(new TextDecoderStream()),
    );
    const { errors, cuts } = openTrpc({ lastEventId });
    await until(() => reader.isDone && errors.length > 0);
    expect([reader.text.replace(/^:\n\n/, ""), errors, cuts.length]).toEqual([
      "id:\nevent: missed\ndata:\n\n",
      ["PRECONDITION_FAILED"],
      1,
    ]);
  }
});

test("a page shows nothing of an answer whose first chunk is gone", async () => {
  for (const number of [1, 2, 3]) await t.boat.publish("answers/1", { number, text: "late" }, kept);
  const [shown, results] = [[], []];
  void readAnswer(openEvents("answers/1", true).source, (text) => shown.push(text)).then(
    (isWhole) => results.push(isWhole),
  );
  await until(() => results.length === 1);
  expect([shown, results]).toEqual([[], [false]]);
});

test("a page does not wait forever for an answer of which nothing is kept", async () => {
  const results = [];
  void readAnswer(openEvents("answers/1", true).source, () => {}, 1).then((isWhole) =>
    results.push(isWhole),
  );
  await until(() => results.length === 1);
  expect(results).toEqual([false]);
});

test("each connection without an ID reports a gap, once it receives new messages", async () => {
  const { source, cuts } = openEvents("posts");
  const events = [];
  for (const name of ["missed", "message"])
    source.addEventListener(name, ({ data }) => events.push(data || name));
  await until(() => events.length === 1);
  cuts[0]();
  await until(() => events.length === 2);
  await t.boat.publish("posts", "not JSON\r\n\nid: 1\rend", kept);
  await until(() => events.length === 3);
  expect(events).toEqual(["missed", "missed", "not JSON\n\nid: 1\nend"]);
});

test("a request with `Last-Event-ID` starts with the next event", async () => {
  const [first, second] = [await sendPost("a"), await sendPost("b")];
  const request = new Request("http://localhost/", { headers: { "last-event-id": first.id } });
  const reader = collect(
    eventStream(t.boat, "posts", request).body.pipeThrough(new TextDecoderStream()),
  );
  await until(() => reader.text.includes("data"));
  expect(reader.text).toBe(`:\n\nid: ${second.id}\ndata: {"text":"b"}\n\n`);
});
