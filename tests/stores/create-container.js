// Creates a container in Azurite: node create-container.js URL KEY
const [url, key] = process.argv.slice(2);
const path = new URL(url).pathname;
const account = path.split("/")[1];
const headers = { "x-ms-date": new Date().toUTCString(), "x-ms-version": "2021-08-06" };
const own = Object.entries(headers).map((header) => header.join(":"));
const signed = ["PUT", ...Array(11).fill(""), ...own, `/${account}${path}`, "restype:container"].join("\n");
const signature = require("crypto").createHmac("sha256", Buffer.from(key, "base64")).update(signed).digest("base64");
headers.authorization = `SharedKey ${account}:${signature}`;
fetch(`${url}?restype=container`, { method: "PUT", headers }).then(async (answer) => {
  if (!answer.ok) throw new Error(await answer.text());
});
