/** Where `s3://BUCKET/PREFIX` is, by the variables of the environment. */
import { RefusedError } from "../storage.ts";

export type Variables = Readonly<Record<string, string | undefined>>;

export type Bucket = {
  /** Without a slash at its end. */
  readonly url: string;
  readonly region: string;
  /** Empty, or with a slash at its end. */
  readonly prefix: string;
};

const endpointNames = ["S3_ENDPOINT", "AWS_ENDPOINT", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];

/** An empty variable counts as unset. */
export const settingOf = (variables: Variables, name: string): string | undefined =>
  variables[`S3_${name}`] || variables[`AWS_${name}`] || undefined;

/** As signatures need it: all but the unreserved characters of RFC 3986. */
export const encodeComponent = (text: string): string =>
  encodeURIComponent(text).replaceAll(
    /[!'()*]/g,
    (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`,
  );

export function findBucket(location: string, variables: Variables): Bucket {
  const parts = location.slice("s3://".length).split("/").filter(Boolean);
  // A URL would drop them, and a listing would not.
  if (parts.includes(".") || parts.includes(".."))
    throw new RefusedError("a part of the prefix is . or ..");
  const [name = "", ...path] = parts;
  const prefix = path.map((part) => `${part}/`).join("");
  const endpoint = endpointOf(variables);
  const region =
    settingOf(variables, "REGION") ??
    regionIn(endpoint) ??
    (variables["AWS_DEFAULT_REGION"] || (endpoint === null ? "us-east-1" : "auto"));
  if (endpoint === null) return { url: amazonUrl(name, region), region, prefix };
  const base = `${endpoint.origin}${endpoint.pathname.replace(/\/+$/, "")}`;
  return { url: `${base}/${encodeComponent(name)}`, region, prefix };
}

function endpointOf(variables: Variables): URL | null {
  const name = endpointNames.find((one) => variables[one]);
  if (name === undefined) return null;
  const text = variables[name]!;
  const url = text.includes("://") ? text : `https://${text}`;
  if (/^https?:\/\/[^/]/i.test(url) && URL.canParse(url)) return new URL(url);
  throw new RefusedError(`${name} is not a URL like https://HOST:PORT`);
}

function regionIn(endpoint: URL | null): string | undefined {
  if (endpoint?.hostname === "s3.amazonaws.com") return "us-east-1";
  if (endpoint?.hostname.endsWith(".r2.cloudflarestorage.com")) return "auto";
  const pattern = /\.([a-z]+(?:-[a-z]+)+-\d+)\.(?:vpce\.)?amazonaws\.com(?:\.cn)?$/;
  return pattern.exec(endpoint?.hostname ?? "")?.[1];
}

/** The bucket is part of the host's name, unless Amazon's certificate would not match that name. */
function amazonUrl(bucket: string, region: string): string {
  if (!/^[a-z\d-]+$/.test(region)) throw new RefusedError(`"${region}" is not a region`);
  const host = `s3.${region}.amazonaws.com${region.startsWith("cn-") ? ".cn" : ""}`;
  return /^[a-z\d][a-z\d-]+[a-z\d]$/.test(bucket)
    ? `https://${bucket}.${host}`
    : `https://${host}/${encodeComponent(bucket)}`;
}
