// The pages of a link: local times, previews and the password form.
"use strict";

function showLocalTime(time) {
  time.dateTime = time.textContent;
  time.textContent = new Date(time.dateTime).toLocaleString([], { dateStyle: "medium", timeStyle: "short" });
}

// Like `fetch`, but a proxy's own response counts as an outage. Every page also includes presigned.js.
async function fetchFromGateway(url, options) {
  const response = await fetch(url, options);
  if (isFromGateway((name) => response.headers.get(name))) return response;
  response.body?.cancel();
  throw new Error(`a proxy answered with status ${response.status}`);
}

async function fetchStart({ url, bytes }) {
  const response = await fetchFromGateway(url, { headers: { Range: `bytes=0-${bytes - 1}` } });
  // Any other body is unbounded, because it ignores the range.
  if (response.status !== 206) {
    response.body?.cancel();
    throw new Error(`status ${response.status}`);
  }
  return response;
}

async function loadText(viewer) {
  const response = await fetchStart(viewer.dataset);
  // `stream` drops a character that the range has cut.
  viewer.textContent = new TextDecoder().decode(await response.arrayBuffer(), { stream: true });
}

function removeIfBroken(viewer) {
  viewer.addEventListener("error", () => viewer.remove());
  if (viewer.error || (viewer.complete && viewer.naturalWidth === 0)) viewer.remove();
}

// Exchanges the password for a cookie. Returns a message if the visitor must try again.
async function unlock(password) {
  const url = `${location.search}&unlock`;
  const credentials = btoa(String.fromCharCode(...new TextEncoder().encode(`:${password}`)));
  const { ok, status } = await fetchFromGateway(url, { headers: { Authorization: `Basic ${credentials}` } });
  // The link has ended, which the reloaded page explains.
  if (status === 401) return "";
  if (status === 403) return "The password is wrong. Try again.";
  if (!ok) return "The password cannot be checked now. Wait a moment, and try again.";
  return (await fetchFromGateway(url)).status === 401 ? "Allow cookies for this site, and try again." : "";
}

async function submitPassword(event) {
  event.preventDefault();
  const [field, button] = event.target.elements;
  const statusText = document.getElementById("status");
  statusText.textContent = "";
  button.disabled = true;
  const problem = await unlock(field.value).catch(() => "The server cannot be reached. Try again.");
  button.disabled = false;
  statusText.textContent = problem;
  if (problem) field.select();
  else location.reload();
}

document.querySelectorAll("time").forEach(showLocalTime);
document.querySelectorAll("img, audio, video").forEach(removeIfBroken);
document.querySelectorAll("pre").forEach((viewer) => loadText(viewer).catch(() => viewer.parentNode.remove()));
if (navigator.pdfViewerEnabled === false) document.querySelector("iframe")?.remove();
document.getElementById("unlock")?.addEventListener("submit", submitPassword);
