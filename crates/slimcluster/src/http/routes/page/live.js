// Follows the stream of pictures, and starts the page.

/** By then, the node has stopped or stands still. */
const SILENT_MS = 5_000;

let heard = 0;

function render(picture) {
  noteRates(picture);
  showCluster(picture);
  showQueue();
}

/** `EventSource` cannot send the token. */
async function watch() {
  const stopped = new AbortController();
  const silence = setInterval(() => Date.now() - heard > SILENT_MS && stopped.abort(), 1000);
  heard = Date.now();
  let problem = 'this node does not answer';
  try {
    const answer = await fetch('live', { headers: headers(), signal: stopped.signal });
    if (answer.status === 503) problem = 'this node takes no more viewers';
    if (answer.status === 403) problem = (await answer.text()).trim();
    if (answer.status === 401) {
      clearInterval(silence);
      return waitForToken();
    }
    const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
    watching = stopped;
    for (let text = '', part; !(part = await reader.read()).done; ) {
      const messages = (text + part.value).split('\n\n');
      text = messages.pop();
      const data = messages.at(-1)?.match(/^data: ?(.*)$/m);
      if (data) render(JSON.parse(data[1]));
      heard = Date.now();
    }
  } catch (error) {
    if (error instanceof TypeError || error.name === 'AbortError') console.info(error.message);
    else console.error(error);
  }
  clearInterval(silence);
  show($('state'), `${problem}: trying again`, 'bad');
  setTimeout(watch, 1000);
}

/** The node shows nothing without a token. The stream begins again once the viewer has entered one. */
function waitForToken() {
  const error = sessionStorage.getItem('token') ? 'The node refuses this token.' : '';
  show($('state'), 'this page needs a token', 'bad');
  watching = new AbortController();
  watching.signal.onabort = watch;
  if (!$('ask').open) askToken(error);
}

let watching;
// Cancel is no submit button, because Enter in the field presses the first one.
$('ask-no').onclick = () => $('ask').close();
$('filter').oninput = () => work && showWork(work);
$('token').onclick = () => askToken();
addEventListener('hashchange', followAddress);
followAddress();
watch();
