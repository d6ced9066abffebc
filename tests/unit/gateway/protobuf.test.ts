/** Tests the Protocol Buffers encoding with known bytes, round trips and malformed input. */
import { describe, expect, test } from "bun:test";
import { fromHex } from "../../../src/base/bytes.ts";
import {
  binaryString,
  bool,
  bytes,
  DecodeError,
  enumeration,
  field,
  int64,
  message,
  repeated,
  text,
} from "../../../src/gateway/etcd/grpc/protobuf.ts";
import { rangeRequest, requestOp, txnRequest } from "../../../src/gateway/etcd/messages.ts";
import { fc } from "../../support/harness/properties.ts";

const inner = message({ id: field(1, int64) });
const sample = message({
  amount: field(1, int64),
  label: field(2, text),
  inner: field(3, inner),
  amounts: repeated(4, int64),
  isOpen: field(5, bool),
  blob: field(6, bytes),
  rangeEnd: field(7, binaryString),
  color: field(15, enumeration("RED", "GREEN")),
});
const decode = (hex: string) => sample.decode(fromHex(hex)!);

describe("a message", () => {
  test.each([
    // These examples come from https://protobuf.dev/programming-guides/encoding.
    ["089601", { amount: 150 }],
    ["120774657374696e67", { label: "testing" }],
    ["1a03089601", { inner: { id: 150 } }],
    ["2206038e029ea705", { amounts: [3, 270, 86942] }],
    ["08feffffffffffffffff01", { amount: -2 }],
  ])("is decoded from the bytes %s", (hex, fields) => {
    expect(decode(hex)).toEqual(sample.create(fields));
  });

  test("survives a round trip through both the binary and the JSON encoding", async () => {
    const integer = fc.oneof(fc.integer(), fc.maxSafeInteger());
    const value = fc.record({
      amount: integer,
      label: fc.string({ unit: "binary" }),
      inner: fc.option(fc.record({ id: integer })),
      amounts: fc.array(integer),
      isOpen: fc.boolean(),
      blob: fc.uint8Array({ maxLength: 300 }),
      rangeEnd: fc.uint8Array().map((codes) => String.fromCharCode(...codes)),
      color: fc.constantFrom("RED" as const, "GREEN" as const),
    });
    await fc.assert(
      fc.property(value, (original) => {
        expect(sample.decode(sample.encode(original))).toEqual(original);
        const json = JSON.parse(JSON.stringify(sample.messageToJson(original)));
        expect(sample.messageFromJson(json)).toEqual(original);
      }),
    );
  });

  test("drops unknown fields, and keeps the last value of a field that occurs twice", () => {
    expect(decode("a0060108020803")).toEqual(sample.create({ amount: 3 }));
  });

  test.each([
    ["an integer encoded as bytes", "0a0101"],
    ["a message encoded as an integer", "1801"],
    ["an integer encoded as bytes in a nested message", "1a030a0101"],
    ["a string that is not valid UTF-8", "1201ff"],
    ["a nested message that ends in the middle of a field", "1a010801"],
  ])("is rejected if it contains %s", (_, hex) => {
    expect(() => decode(hex)).toThrow(DecodeError);
  });

  test("does not share memory with its encoding, and later encodings do not overwrite it", () => {
    const encoded = sample.encode(sample.create({ blob: Uint8Array.of(1) }), 2);
    sample.encode(sample.create({ blob: Uint8Array.of(2) }), 2);
    const { blob } = sample.decode(encoded.subarray(2));
    encoded.fill(0);
    expect(blob).toEqual(Uint8Array.of(1));
  });

  test("is encoded correctly after the encoding of another message failed midway", () => {
    const broken = sample.create({ amount: 1, inner: { id: "" as never } });
    expect(() => sample.encode(broken)).toThrow();
    expect(sample.encode(sample.create({ amount: 150 })).toHex()).toBe("089601");
  });

  test("made of random bytes either decodes or throws a DecodeError", async () => {
    await fc.assert(
      fc.property(fc.uint8Array(), (random) => {
        try {
          txnRequest.decode(random);
        } catch (error) {
          expect(error).toBeInstanceOf(DecodeError);
        }
      }),
    );
  });
});

test("JSON uses the field names from the .proto file, strings for 64-bit integers, and base64 for bytes", () => {
  const request = rangeRequest.create({ key: "a", rangeEnd: "b", limit: 5, sortTarget: "MOD" });
  const json = { key: "YQ==", range_end: "Yg==", limit: "5", sort_target: "MOD" };
  expect(rangeRequest.messageToJson(request)).toEqual(json);
  expect(rangeRequest.messageFromJson({ ...json, limit: 5, sort_target: 3 })).toEqual(request);
  expect(() => rangeRequest.messageFromJson({ limit: "x" })).toThrow(DecodeError);
  // As in etcd, unknown names are ignored.
  const unknown = { lim: 1, sort_order: "SIDEWAYS" };
  expect(rangeRequest.messageFromJson(unknown)).toEqual(rangeRequest.create({}));
});

test("a message can be larger than the encoder's buffer", () => {
  const blob = new Uint8Array(100_000).fill(7);
  expect(sample.decode(sample.encode(sample.create({ blob }))).blob).toEqual(blob);
});

test("transactions can be nested as deeply as etcd allows", () => {
  let request = txnRequest.create({});
  for (let depth = 0; depth < 128; depth++)
    request = txnRequest.create({ success: [requestOp.create({ requestTxn: request })] });
  expect(txnRequest.decode(txnRequest.encode(request))).toEqual(request);
});

test("fields with default values are omitted from the encoding", () => {
  expect(sample.encode(sample.create({})).toHex()).toBe("");
});

test("base64 with a leftover character or extra padding is rejected", () => {
  expect(bytes.fromJson("aGk")).toEqual(bytes.fromJson("aGk="));
  for (const json of ["hello", "hello=", "aGk=="])
    expect(() => bytes.fromJson(json)).toThrow("base64");
});
