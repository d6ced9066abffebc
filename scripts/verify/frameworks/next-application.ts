/**
 * The Next.js application of next-cache.ts. Its database is the file `price`. Each page shows the build,
 * the price and a random ID, by which the check recognizes a render.
 */

const database = `import { existsSync, readFileSync, writeFileSync } from "node:fs";
  export async function load() {
    const price = readFileSync("price", "utf8");
    // While the file "hold" exists, a render keeps its price and waits.
    if (existsSync("hold")) writeFileSync("held", "");
    while (existsSync("hold")) await new Promise((resolve) => setTimeout(resolve, 10));
    return "price=" + price + " render=" + Math.random();
  }
  export const show = (text) => "[build=" + process.env.BUILD + " " + text + "]";`;

const cachedFunction = `import { cacheLife, cacheTag } from "next/cache";
  import { load } from "./database.js";
  export async function loadCached() {
    "use cache";
    cacheTag("price");
    cacheLife("max");
    return load();
  }`;

/** The files of both builds. */
export const commonFiles = {
  "next.config.js": `import guide from "./guide.config.js";
    const { BUILD } = process.env;
    const hasComponents = BUILD === "new";
    export default {
      ...guide,
      distDir: ".next-" + BUILD,
      deploymentId: BUILD,
      env: { BUILD },
      ...(hasComponents && { cacheComponents: true, partialPrefetching: true }),
      agentRules: false,
      experimental: { useCache: !hasComponents || undefined, agentUpgrade: false, cpus: 1 },
    };`,
  "lib/database.js": database,
  "lib/cached.js": cachedFunction,
  "app/layout.js": "export default ({ children }) => <html><body>{children}</body></html>;",
  "app/static/page.js": `import { loadCached } from "../../lib/cached.js";
    import { show } from "../../lib/database.js";
    export default async () => <p>{show(await loadCached())}</p>;`,
  "app/joining/page.js": `import { writeFileSync } from "node:fs";
    import { loadCached } from "../../lib/cached.js";
    import { show } from "../../lib/database.js";
    export default async function Page() {
      const loading = loadCached();
      writeFileSync("joined", "");
      return <p>{show(await loading)}</p>;
    }`,
  "app/dynamic/page.js": `import { connection } from "next/server";
    import { Suspense } from "react";
    import { loadCached } from "../../lib/cached.js";
    import { show } from "../../lib/database.js";
    async function Price() {
      await connection();
      return <p>{show(await loadCached())}</p>;
    }
    export default () => <Suspense><Price /></Suspense>;`,
  "app/route-cache/route.js": `import { loadCached } from "../../lib/cached.js";
    import { show } from "../../lib/database.js";
    export const GET = async () => new Response(show(await loadCached()));`,
  "app/revalidate/route.js": `import { revalidatePath, revalidateTag } from "next/cache";
    export async function POST(request) {
      const { path, profile } = await request.json();
      if (path) revalidatePath(path);
      else revalidateTag("price", profile);
      return new Response("");
    }`,
  "app/form/page.js": `import { updateTag } from "next/cache";
    async function update() {
      "use server";
      updateTag("price");
    }
    export default () => <form action={update} />;`,
  "app/login/route.js": 'export const POST = () => new Response("welcome");',
} as const;

/** The files of the old build, which has no Cache Components and can therefore use route options. */
export const oldFiles = {
  "app/route-cache/route.js": `${commonFiles["app/route-cache/route.js"]}
    export const dynamic = "force-static";`,
  "app/old/[id]/page.js": `import { unstable_cache } from "next/cache";
    import { load, show } from "../../../lib/database.js";
    export const dynamicParams = false;
    export const generateStaticParams = () => [{ id: "listed" }];
    export default async () => <p>{show(await unstable_cache(load, [], { tags: ["price"] })())}</p>;`,
  "app/old/fetch/page.js": `import { connection } from "next/server";
    import { show } from "../../../lib/database.js";
    export default async function Page() {
      await connection();
      const options = { cache: "force-cache", next: { tags: ["price"] } };
      return <p>{show(await (await fetch(process.env.ORIGIN + "/old/source", options)).text())}</p>;
    }`,
  "app/old/source/route.js": `import { load } from "../../../lib/database.js";
    export const GET = async () => new Response(await load());`,
  "app/old/large/page.js": 'export default () => <p>{"x".repeat(1 << 20)}</p>;',
  "pages/router/[id].js": `import { load, show } from "../../lib/database.js";
    export const getStaticPaths = () => ({ paths: ["/router/listed"], fallback: true });
    export const getStaticProps = async () => ({ props: { text: show(await load()) } });
    export default ({ text }) => <p>{text ?? "loading"}</p>;`,
  "pages/api/revalidate.js": `export default async (request, response) => {
      await response.revalidate("/router/listed");
      response.end();
    };`,
} as const;

/** Next.js bundles the cache handler into middleware for the Edge runtime. */
export const newFiles = {
  "middleware.js": `export const config = { matcher: "/static" };
    export function middleware() {}`,
} as const;
