// A real OpenID Connect provider, npm's oidc-provider, on a free loopback port. Prints its issuer URL, and then reads
// its client's redirect URI from standard input.
//
// By default, it issues a refresh token only with `prompt=consent`, serves claims only at UserInfo, and ends a public
// client's sign-in whose refresh token is used twice. Any user name signs in. `PUT /claims/NAME` sets a user's claims.

const { generateKeyPairSync } = require("node:crypto");
const { once } = require("node:events");
const { createServer } = require("node:http");
const { createInterface } = require("node:readline");
const { json, text } = require("node:stream/consumers");
const { Provider } = require("oidc-provider");

const claims = new Map();

async function configure(issuer) {
  const [redirectUri] = await once(createInterface(process.stdin), "line");
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  return new Provider(issuer, {
    clients: [
      {
        client_id: "hay",
        token_endpoint_auth_method: "none",
        grant_types: ["authorization_code", "refresh_token"],
        redirect_uris: [redirectUri],
      },
    ],
    jwks: { keys: [privateKey.export({ format: "jwk" })] },
    claims: { profile: ["tenant", "groups"] },
    features: { devInteractions: { enabled: false }, revocation: { enabled: true } },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...claims.get(sub) }) }),
  });
}

async function logIn(provider, request, response) {
  const accountId = new URLSearchParams(await text(request)).get("user");
  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const consent = { grantId: await grant.save() };
  await provider.interactionFinished(request, response, { login: { accountId }, consent });
}

async function serve(provider, request, response) {
  const [, route, name] = request.url.split("/");
  if (route === "claims") {
    claims.set(name, await json(request));
    response.end();
  } else if (route !== "interaction") {
    await provider.callback()(request, response);
  } else if (request.method === "POST") {
    await logIn(provider, request, response);
  } else {
    response.end("<form method=post><input name=user></form>");
  }
}

const server = createServer().listen(0, "127.0.0.1", () => {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  const provider = configure(issuer);
  server.on("request", async (request, response) => serve(await provider, request, response));
  console.log(issuer);
});
