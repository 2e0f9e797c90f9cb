// The server sends the parts of the page as HTML whenever they change; this puts them in place.

const SILENT_MS = 10_000; // the server says something every four seconds
const [link, stale, toast] = ["link", "stale", "toast"].map((id) => document.getElementById(id));
let source, toastTimer;
let heard = Date.now();
let tried = 0;

// Changes only what differs, so that focus, selected text and what is unfolded stay.
function morph(old, fresh) {
  const children = [...fresh.childNodes];
  children.forEach((next, index) => {
    const node = old.childNodes[index];
    if (!node) return old.append(next);
    if (node.isEqualNode(next)) return;
    if (node.nodeName !== next.nodeName || node.nodeType !== Node.ELEMENT_NODE) return node.replaceWith(next);
    for (const { name } of [...node.attributes]) {
      if (name !== "open" && !next.hasAttribute(name)) node.removeAttribute(name);
    }
    for (const { name, value } of next.attributes) {
      if (node.getAttribute(name) !== value) node.setAttribute(name, value);
    }
    morph(node, next);
  });
  while (old.childNodes.length > children.length) old.lastChild.remove();
}

function show(parts) {
  const ticked = new Set([...document.querySelectorAll("input:checked")].map((box) => box.value));
  for (const [id, html] of Object.entries(parts)) {
    const template = document.createElement("template");
    template.innerHTML = html;
    morph(document.getElementById(id), template.content);
  }
  for (const box of document.querySelectorAll("input")) box.checked = ticked.has(box.value);
  heard = Date.now();
  stale.hidden = true;
  link.textContent = "live";
  document.title = document.querySelector("[data-title]")?.dataset.title ?? "tuchanka";
}

function showLoss() {
  if (!stale.hidden) return;
  stale.hidden = false;
  link.textContent = "";
  document.title = "No connection";
}

// A hidden tab disconnects: a browser has only six connections for one server.
function connect() {
  source?.close();
  tried = Date.now();
  if (document.hidden) {
    link.textContent = "";
    document.title = "tuchanka";
    return;
  }
  source = new EventSource(`events/${document.body.dataset.view}`);
  source.onmessage = (event) => show(JSON.parse(event.data));
  source.onerror = () => {
    source.close();
    showLoss();
  };
}

// After a sleep a connection may be dead without saying so.
setInterval(() => {
  if (document.hidden) return;
  const silent = Date.now() - Math.max(heard, tried) > SILENT_MS;
  if (silent) showLoss();
  if (silent || source.readyState === EventSource.CLOSED) connect();
}, 1000);
document.addEventListener("visibilitychange", connect);
connect();

function say(text) {
  toast.textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (toast.textContent = ""), 3000);
}

document.addEventListener("click", async ({ target }) => {
  const command = target.closest(".command");
  if (!command) return;
  try {
    await navigator.clipboard.writeText(command.textContent);
    say(`Copied: ${command.textContent}`);
  } catch {
    getSelection().selectAllChildren(command);
    say("Press Ctrl-C to copy it.");
  }
});

document.addEventListener("submit", (event) => {
  if (document.querySelectorAll("input:checked").length >= 2) return;
  event.preventDefault();
  say("Tick two or more runs first.");
});
