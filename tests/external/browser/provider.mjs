// An OpenID Connect provider. Arguments: port, certificate, key, the dashboard's URL, and the client secret.
// Any password is accepted, and a login such as "alice+board" is in the group "board".
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "../../../build/node_modules/oidc-provider/lib/index.js";

const [port, certificate, key, dashboard, secret] = process.argv.slice(2);
const provider = new Provider(`https://127.0.0.1:${port}`, {
  clients: [{
    client_id: "lepton",
    client_secret: secret,
    redirect_uris: [`${dashboard}/sign-in/callback`],
    post_logout_redirect_uris: [`${dashboard}/signed-out`],
  }],
  pkce: { required: () => true },
  claims: { openid: ["sub"], profile: ["preferred_username"], groups: ["groups"] },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, groups: sub.split("+").slice(1) }) }),
});
// Its built-in pages would load a font from another host.
provider.use(async (context, next) => {
  await next();
  if (typeof context.body === "string") context.body = context.body.replace(/@import url\(.*?\);/g, "");
});
createServer({ cert: readFileSync(certificate), key: readFileSync(key) }, provider.callback()).listen(port, "127.0.0.1");
