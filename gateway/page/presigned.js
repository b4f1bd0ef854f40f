// The page of a presigned upload URL. It sends the chosen file to its own address with PUT.
"use strict";

const [chooser, sendButton, progressBar, statusText] =
  ["file", "send", "progress", "status"].map((id) => document.getElementById(id));

// `header` returns a response header or null.
function isFromGateway(header) {
  return Boolean(header("X-Haystore-Gateway"));
}

function proxyFailure(status) {
  if (status === 413) return "a proxy refused the file's size; its operator must raise the limit (nginx: client_max_body_size)";
  if ([408, 499, 504].includes(status)) {
    return "a proxy ended it; its timeout may be too short (nginx: proxy_read_timeout; Traefik: readTimeout)";
  }
  return `a proxy answered instead of the server, with status ${status}; try again later`;
}

function failure(request) {
  if (request.status === 0) return "the connection was lost, or a proxy limits the size or duration of uploads; try again";
  if (!isFromGateway((name) => request.getResponseHeader(name))) return proxyFailure(request.status);
  if (request.status === 401) return "the link has ended or needs its password again; reload this page";
  return request.response?.error?.message ?? `the server answered with status ${request.status}`;
}

// Resolves to the cause of a failure, or to "" once the file is stored.
function putFile(url, file, showProgress) {
  // Unlike fetch, XMLHttpRequest reports the progress of an upload.
  const request = new XMLHttpRequest();
  request.open("PUT", url);
  request.responseType = "json";
  request.upload.addEventListener("progress", (event) => showProgress(event.loaded / (event.total || 1)));
  return new Promise((resolve) => {
    request.addEventListener("loadend", () => {
      const isStored = request.status === 204 && isFromGateway((name) => request.getResponseHeader(name));
      resolve(isStored ? "" : failure(request));
    });
    request.send(file);
  });
}

async function upload(file) {
  chooser.disabled = sendButton.disabled = true;
  progressBar.value = 0;
  progressBar.hidden = false;
  statusText.textContent = "Uploading";
  const problem = await putFile(location.href, file, (fraction) => {
    progressBar.value = fraction;
    statusText.textContent = `Uploading: ${Math.floor(fraction * 100)}%`;
  });
  progressBar.hidden = true;
  chooser.disabled = false;
  sendButton.disabled = !problem;
  statusText.textContent = problem ? `The upload failed: ${problem}.` : `Uploaded ${file.name}. You can close this page.`;
}

function showChoice() {
  sendButton.disabled = chooser.files.length === 0;
  statusText.textContent = "";
}

function showDrag(event) {
  event.preventDefault();
  document.body.classList.toggle("dragging", event.type === "dragover");
}

function chooseDropped({ dataTransfer: { files, items } }) {
  if (chooser.disabled) return;
  if (files.length !== 1 || items[0].webkitGetAsEntry()?.isDirectory) {
    statusText.textContent = "This link takes one file. Put several files or a folder into a zip archive first.";
    return;
  }
  chooser.files = files;
  showChoice();
}

if (chooser) {
  chooser.addEventListener("change", showChoice);
  sendButton.addEventListener("click", () => upload(chooser.files[0]));
  for (const type of ["dragover", "dragleave", "drop"]) addEventListener(type, showDrag);
  addEventListener("drop", chooseDropped);
  addEventListener("beforeunload", (event) => {
    if (chooser.disabled) event.preventDefault();
  });
}
