// Asks the node for a picture of the cluster each second, and starts the page.

const FOLLOW_EVERY_MS = 1_000;
/** By then, the node has stopped or stands still. */
const SILENT_MS = 5_000;

/** When the last picture has arrived. */
let heard;
/** Counts the calls of `followNow`, so that only the latest one goes on. */
let following = 0;

/** Returns `{ picture }`, or `{ status, error }`. */
async function fetchPicture(token) {
  try {
    const answer = await fetch('now', { headers: headers(token), signal: AbortSignal.timeout(SILENT_MS) });
    if (answer.ok) return { picture: await answer.json() };
    return { status: answer.status, error: answer.status === 403 ? (await answer.text()).trim() : 'this node does not answer' };
  } catch {
    return { error: 'this node does not answer' };
  }
}

async function followNow() {
  for (const own = ++following; own === following; await new Promise(done => setTimeout(done, FOLLOW_EVERY_MS))) {
    if (document.hidden && heard) continue;
    const { picture, status, error } = await fetchPicture();
    if (own !== following) return;
    if (picture) render(picture);
    // Each refusal counts in a metric, so the page asks again only with another token.
    else if ([401, 403].includes(status)) return showRefusal(status, error);
    else showTrouble(`${error}: trying again`);
  }
}

function render(picture) {
  heard = Date.now();
  document.body.classList.remove('old');
  show($('old'), '');
  showViewer(picture.viewer);
  noteRates(picture);
  showCluster(picture);
  showQueue();
}

/** The last picture stays, because it may explain the trouble. It must not look live. */
function showTrouble(text) {
  show($('state'), text, 'bad');
  if (!heard) return;
  document.body.classList.add('old');
  show($('old'), `The data below is old: it is from ${new Date(heard).toLocaleTimeString('en-GB')}, ${age((Date.now() - heard) / 1000)} ago.`);
}

function showRefusal(status, error) {
  showViewer({ token: null, scope: 'monitor', has_key: status === 401 || Boolean(storedToken()) });
  showTrouble(status === 401 ? 'this page needs a token' : error);
  if (status === 401 && !$('ask').open) signIn();
}

addEventListener('hashchange', followAddress);
followAddress();
followNow();
