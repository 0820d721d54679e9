// The servers that tests start beside the running mesh.
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { mkdtempSync, rmSync, writeFileSync } = require("node:fs");
const net = require("node:net");
const { tmpdir } = require("node:os");
const path = require("node:path");
const { dev, variable } = require("./mesh");

/** Everybody's password at the proxy. */
const PASSWORD = "a-password";
const PREFIX = "/tools/observer";

/** @param {net.Server} server */
async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return /** @type {net.AddressInfo} */ (server.address()).port;
}

async function freeAddress() {
  const placeholder = net.createServer();
  const address = `127.0.0.1:${await listen(placeholder)}`;
  await once(placeholder.close(), "close");
  return address;
}

/** A second observer on the same database. @param {string} address @param {string} nats @param {string[]} flags */
function observe(address, nats, flags) {
  const settings = ["--listen", address, "--database-url", dev.observer.database_url, "--nats-url", nats, "--nats-creds", dev.observer.nats_creds];
  return spawn(variable("MESHCTL"), ["observer", ...settings, ...flags], { env: {}, stdio: ["ignore", "ignore", "inherit"] });
}

/**
 * An observer behind nginx, which logs users in, names them in a header, and strips a prefix. Nothing else is served.
 * The users kim and sam are operators, and vic is a viewer.
 */
async function observeBehindNginx() {
  const address = await freeAddress();
  const host = await freeAddress();
  const folder = mkdtempSync(path.join(tmpdir(), "nginx-"));
  writeFileSync(path.join(folder, "users"), ["kim", "sam", "vic"].map((user) => `${user}:{PLAIN}${PASSWORD}\n`).join(""));
  const buffers = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`);
  const settings = `
    daemon off;
    master_process off;
    pid nginx.pid;
    events {}
    http {
      access_log off;
      ${buffers.join(" ")}
      server {
        listen ${host};
        location ${PREFIX}/ {
          auth_basic observer;
          auth_basic_user_file users;
          proxy_pass http://${address}/;
          proxy_set_header Authorization "";
          proxy_set_header X-Forwarded-User $remote_user;
          proxy_set_header X-Forwarded-For $remote_addr;
        }
        location / { return 404; }
      }
    }`;
  writeFileSync(path.join(folder, "nginx.conf"), settings);
  const env = { LD_LIBRARY_PATH: process.env.NGINX_LIBRARIES };
  const nginx = spawn(variable("NGINX"), ["-p", folder, "-c", "nginx.conf", "-e", "errors.log"], { env, stdio: ["ignore", "ignore", "inherit"] });
  const login = ["--proxy-user-header", "X-Forwarded-User", "--trusted-proxies", "127.0.0.1/32", "--operators", "kim,sam"];
  const observer = observe(address, dev.nats.url, ["--path-prefix", PREFIX, "--allowed-hosts", host, ...login]);
  const stop = () => {
    observer.kill();
    nginx.kill();
    rmSync(folder, { recursive: true });
  };
  return { url: `http://${host}${PREFIX}/`, stop };
}

module.exports = { freeAddress, listen, observe, observeBehindNginx, PASSWORD };
