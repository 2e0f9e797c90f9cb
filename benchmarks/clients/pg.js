// The Node.js client of the table: node pg.js default|tuned, with DATABASE_URL set. An attempt is not retried.
const { Pool } = require("pg");

const settings = process.argv[2];
const timeouts = settings === "tuned" ? { connectionTimeoutMillis: 3000, query_timeout: 10000 } : {};
const pool = new Pool({ connectionString: process.env.DATABASE_URL, ...timeouts });
if (settings === "tuned") pool.on("error", (error) => console.error("idle connection:", error.message));

async function main() {
  for (let number = 0; ; number++) {
    try {
      await pool.query("INSERT INTO orders VALUES ($1, $2)", [`node-postgres ${settings}`, number]);
      console.log("ok");
    } catch (error) {
      console.log("fail", error.message);
    }
    await new Promise((resolve) => setTimeout(resolve, 200));
  }
}
main();
