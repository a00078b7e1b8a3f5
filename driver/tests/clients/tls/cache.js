// node-redis with its cache: cache.js PORT. Reads a key for each line of its input, and prints the value if the cache had it.
import { createInterface } from "node:readline";
import { createClient } from "redis";

const client = createClient({ url: `redis://127.0.0.1:${process.argv[2]}`, RESP: 3, clientSideCache: { ttl: 0 } });
await client.on("error", () => {}).connect();
for await (const _ of createInterface({ input: process.stdin })) {
  // Only the cache answers before the next turn of the event loop.
  console.log(await Promise.race([client.get("k").catch(() => "none"), new Promise((done) => setImmediate(done, "none"))]));
}
client.destroy();
