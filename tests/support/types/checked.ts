/**
 * Mistakes that the type checker must catch, next to the correct usage. `npm run check` compiles
 * this file.
 */
import {
  AddManyError,
  type AsJson,
  type Boat,
  type BoatError,
  type JobHandler,
} from "../../../src/index.ts";

declare const boat: Boat;
declare const error: BoatError;
type Same<A, B> = [A, B] extends [B, A] ? true : false;

const exports = boat.queue<{ year: number }, { rows: number }>("exports");
// @ts-expect-error: another type
await exports.work(async () => ({ lines: "many" }));
// @ts-expect-error: a field of another type
await exports.work(() => ({ rows: "1" }));
// @ts-expect-error: nothing
await exports.work(async () => {});
// @ts-expect-error: a field is missing
await boat.queue<number, { rows: number; url: string }>("q").work(() => ({ rows: 1 }));
// @ts-expect-error: items of another type
await boat.queue<number, number[]>("q").work(() => ["1"]);
// @ts-expect-error: values of another type
await boat.queue<number, Record<string, number>>("q").work(() => ({ rows: "1" }));
// @ts-expect-error: a word that is not in the union
await boat.queue<number, { state: "sent" }>("q").work(async () => ({ state: "snet" }));
// @ts-expect-error: a Date is no number
await boat.queue<number, number>("q").work(() => new Date());
// @ts-expect-error: a result, where none is declared
await boat.queue<number, undefined>("q").work(() => 1);

export const right: JobHandler<number, { rows: number }> = async ({ data }) => ({ rows: data });
// @ts-expect-error: a handler has its result checked where it is declared
export const wrong: JobHandler<number, { rows: number }> = async () => "many";
// @ts-expect-error: and against the queue
await boat.queue<number, string>("q").work(right);

await exports.work(() => ({ rows: 1 }), {
  onCompleted: (job, { result, waitedMs, ranMs }) => job.data.year + result.rows + waitedMs + ranMs,
});

type Mail = {
  to: string;
  at: Date;
  copies?: { at: Date | null }[];
  span: [Date, number];
  format(): string;
};
declare const mail: Mail;
const mails = boat.queue<AsJson<Mail>, AsJson<{ sentAt: Date }>>("mails");
await mails.add(mail);
await mails.addMany([{ data: mail, delayMs: 1 }]);
await mails.repeat("s", mail, { everyMs: 1000 });
await mails.work(({ data }, { tx }) => {
  true satisfies Same<typeof data.at, string>;
  true satisfies Same<typeof data.span, [string, number]>;
  true satisfies Same<typeof data.copies, { at: string | null }[] | undefined>;
  // @ts-expect-error: a string
  data.at.getTime();
  // @ts-expect-error: JSON has no methods
  data.format();
  tx.add(mails, data);
  tx.add(mails, mail);
  // @ts-expect-error: neither a Date nor a string
  tx.add(mails, { ...mail, at: 7 });
  return { sentAt: new Date() };
});
(await mails.result("a")).sentAt satisfies string;
(await mails.get("a"))!.data.at satisfies string;
// @ts-expect-error: a field is missing
await mails.add({ at: new Date() });
await boat.queue<AsJson<Date>>("q").add(new Date());

// @ts-expect-error: the data without `{ data }`
await exports.addMany([{ year: 2030 }]);
// @ts-expect-error: wrong data
await exports.addMany([{ data: { year: "2030" } }]);
boat.queue("q", { defaults: { attempts: 5 } });
// @ts-expect-error: each job has its own id
boat.queue("q", { defaults: { id: "a" } });

// The error codes must remain literal types so that editors can autocomplete them.
true satisfies Same<Extract<typeof error.code, "store-full">, "store-full">;
if (error instanceof AddManyError) error.ids.slice(error.doneCount) satisfies string[];
