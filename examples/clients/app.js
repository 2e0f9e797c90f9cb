// Commits an order every 100 ms, through failovers: node app.js, with DATABASE_URL set. Needs pg.
const { randomUUID } = require("crypto");
const { Pool } = require("pg");

// A retry has to write, or it would not wait for a synchronous standby; DO NOTHING is not enough.
const INSERT = "INSERT INTO orders (id) VALUES ($1) ON CONFLICT (id) DO UPDATE SET id = excluded.id";
// query_timeout ends a hang: pg has no other way to notice a server that has lost its power.
const pool = new Pool({ connectionString: process.env.DATABASE_URL, connectionTimeoutMillis: 3000, query_timeout: 10000 });
// Without this handler, the error of an idle connection ends the process.
pool.on("error", (error) => console.log("fail", error.message));

async function main() {
  let order = randomUUID();
  for (;;) {
    try {
      await pool.query(INSERT, [order]); // discards its connection after any error
      console.log("ok", order);
      order = randomUUID();
    } catch (error) { // the order keeps its key, because an unanswered commit may have succeeded
      if (/^(22|23|42)/.test(error.code)) throw error; // the statement is invalid
      console.log("fail", error.message);
    }
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}
main();
