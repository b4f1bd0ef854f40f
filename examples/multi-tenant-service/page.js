const PIECE_BYTES = 8 << 20;
const RETRIES = 6;

const element = (id) => document.getElementById(id);
const report = (text) => (element("status").textContent = text);
let shown = null;

function failure(response, message) {
  return Object.assign(new Error(message ?? `Status ${response.status}`), { status: response.status });
}

/** Calls the back end. */
async function call(route, fields = {}) {
  const response = await fetch(route, { method: "POST", body: JSON.stringify(fields) });
  const reply = await response.json();
  if (!response.ok) throw failure(response, reply.error);
  return reply;
}

/** Sends what the gateway lacks of a file, by the tus protocol and with a new narrow token. */
async function attempt(file, note) {
  const { gateway, token, path } = await call("/upload-token", { file: file.name });
  const tus = async (method, url, headers, body) => {
    headers = { Authorization: `Bearer ${token}`, "Tus-Resumable": "1.0.0", ...headers };
    const response = await fetch(new URL(url, gateway), { method, headers, body });
    if (!response.ok) throw failure(response, (await response.json().catch(() => ({}))).message);
    return response.headers;
  };

  let url = localStorage.getItem(note);
  let offset = 0;
  try {
    if (url) offset = Number((await tus("HEAD", url)).get("Upload-Offset"));
  } catch (error) {
    // The upload has expired, or was aborted.
    if (![404, 410].includes(error.status)) throw error;
    url = null;
  }
  if (!url) {
    const metadata = `path ${new TextEncoder().encode(path).toBase64()}`;
    const created = await tus("POST", "/api/tus", { "Upload-Length": file.size, "Upload-Metadata": metadata });
    url = created.get("Location");
    localStorage.setItem(note, url);
  }
  while (offset < file.size) {
    report(`Uploading ${file.name}: ${Math.floor((100 * offset) / file.size)} %`);
    const headers = { "Content-Type": "application/offset+octet-stream", "Upload-Offset": offset };
    const sent = await tus("PATCH", url, headers, file.slice(offset, offset + PIECE_BYTES));
    offset = Number(sent.get("Upload-Offset"));
  }
}

async function upload(file) {
  // The upload's address is stored under this name, so that it outlives the page. It is useless without a token.
  const note = JSON.stringify([shown.name, file.name, file.size, file.lastModified]);
  for (let retry = 0; ; retry++) {
    try {
      await attempt(file, note);
      localStorage.removeItem(note);
      return report(`Uploaded ${file.name}`);
    } catch (error) {
      // A network error has no status. 401 means that the token has expired, and 409 that the offset has moved.
      const isFinal = error.status < 500 && ![401, 408, 409, 429].includes(error.status);
      if (isFinal || retry === RETRIES) throw error;
      await new Promise((resolve) => setTimeout(resolve, 500 * 2 ** retry));
    }
  }
}

/** Makes an event handler that reports a failure, and updates the page. */
const action = (work) => (event) =>
  work(event)
    .then(refresh)
    .catch((error) => report(error.message));

/** Names come from customers, so they are added as text and never as HTML. */
function item(text, buttons = {}) {
  const row = document.createElement("li");
  row.append(text);
  for (const [label, work] of Object.entries(buttons)) {
    row.append(" ", Object.assign(document.createElement("button"), { textContent: label, onclick: action(work) }));
  }
  return row;
}

const fileItem = (file) =>
  item(file, {
    Download: async () => location.assign((await call("/download", { file })).url),
    Share: async () => {
      await call("/share", { file, to: element("recipient").value });
      report(`Offered ${file}`);
    },
  });

const offerItem = ({ id, file, sender }) =>
  item(`${file} from ${sender}`, {
    Accept: () => call("/answer", { offer: id, accept: true }),
    Decline: () => call("/answer", { offer: id, accept: false }),
  });

async function refresh() {
  const overview = await call("/overview").catch((error) => {
    if (error.status !== 401) throw error;
    return null;
  });
  element("entrance").hidden = Boolean(overview);
  element("home").hidden = !overview;
  if (!overview || JSON.stringify(overview) === JSON.stringify(shown)) return;
  shown = overview;
  element("customer").textContent = overview.name;
  element("files").replaceChildren(...overview.files.map(fileItem));
  element("offers").replaceChildren(...overview.offers.map(offerItem));
  element("events").replaceChildren(...overview.events.map(({ time, name, path }) => item(`${time} ${name} ${path}`)));
}

element("entrance").onsubmit = action(async (event) => {
  event.preventDefault();
  await call(event.submitter.value, Object.fromEntries(new FormData(event.target)));
  event.target.reset();
  report("");
});
element("sign-out").onclick = action(() => call("/sign-out"));
element("file").onchange = action(async ({ target }) => {
  const [file] = target.files;
  target.value = "";
  if (file) await upload(file);
});

const poll = action(async () => {});
poll();
setInterval(() => document.hidden || poll(), 3000);
