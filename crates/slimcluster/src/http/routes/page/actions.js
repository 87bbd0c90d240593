// The requests to the routes under /admin, and their results.

/** A drain takes longest, and the node gives that up after 25 s. */
const ACTION_WITHIN_MS = 30_000;
const NOTICE_MS = 15_000;

let noticeTimer;

/** Posts to a route under /admin. Returns `{ status, text }`, or `{ status, error }`. */
async function post(path, body, within = ACTION_WITHIN_MS) {
  try {
    const answer = await fetch(`../admin/${path}`, { method: 'POST', headers: headers(), body: JSON.stringify(body), signal: AbortSignal.timeout(within) });
    const [status, text] = [answer.status, (await answer.text()).trim()];
    if (answer.ok) return { status, text };
    if (status === 404 && !answer.headers.has('slimcluster-outcome')) return { status, error: 'This port does not offer it: the service must serve cluster.admin_router() here.' };
    // A proxy answers with a whole page.
    return { status, error: text && !text.startsWith('<') ? text : `The answer has the status ${status}, so the outcome is unknown.` };
  } catch (error) {
    return { error: `The node ${error.name === 'TimeoutError' ? `has not answered in ${within / 1000} s` : 'does not answer'}, so the outcome is unknown.` };
  }
}

/** Asks the operator, runs `work`, and shows its result: its own `done`, or that of the question. */
async function act(question, work) {
  const result = await ask(question, work);
  // The status 202 says that the node is still at work.
  if (result) notify(result.error ?? (result.status === 202 ? result.text : (result.done ?? question.done)), result.error ? 'bad' : 'good');
  return result;
}

function notify(text, kind) {
  show($('notice'), text, kind);
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => show($('notice'), ''), NOTICE_MS);
}

const adminButton = (...parts) => Object.assign(button(...parts), { className: 'admin' });
