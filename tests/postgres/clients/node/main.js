// A pool of node-postgres counts with concurrent upserts, and rolls a transaction back. The argument is a URL.
const { Pool } = require("pg");

async function main() {
  const pool = new Pool({ connectionString: process.argv[2], max: 4 });
  await pool.query("CREATE TABLE visits (page text PRIMARY KEY, count int, details jsonb)");
  const text = "INSERT INTO visits VALUES ($1, 1, $2) ON CONFLICT (page) DO UPDATE SET count = visits.count + 1";
  const visit = () => pool.query({ name: "visit", text, values: ["home", { tags: ["new"] }] });
  await Promise.all(Array.from({ length: 20 }, visit));

  const client = await pool.connect();
  await client.query("BEGIN");
  await client.query("DELETE FROM visits");
  await client.query("ROLLBACK");
  client.release();

  console.log(JSON.stringify((await pool.query("SELECT * FROM visits")).rows));
  await pool.end();
}

main();
