// The token, and the requests that need it.

const headers = () => {
  const token = sessionStorage.getItem('token');
  return token ? { authorization: `Bearer ${token}` } : {};
};

function ask({ title, text, yes, field = false, error = '' }) {
  show($('ask-title'), title);
  show($('ask-text'), text);
  show($('ask-error'), error);
  show($('ask-yes'), yes);
  $('ask-field').hidden = !field;
  const input = $('ask-field').lastElementChild;
  input.value = '';
  $('ask').returnValue = '';
  $('ask').showModal();
  return new Promise(done => {
    $('ask').onclose = () => done($('ask').returnValue && (field ? input.value.trim() : 'yes'));
  });
}

async function askToken(error) {
  const text = 'The command "slimcluster token" prints it, and "--scope monitor" one that only shows the page. This tab keeps it until you close it.';
  const token = await ask({ title: 'Operator token', text, yes: 'Use it', field: true, error });
  if (token) {
    sessionStorage.setItem('token', token);
    watching?.abort();
  }
  return token;
}

/** Posts to a route under /admin. Returns `{ text }`, or `{ status, error }`. */
async function post(path, body, signal) {
  try {
    const answer = await fetch(`../admin/${path}`, { method: 'POST', headers: headers(), body: JSON.stringify(body), signal });
    const text = (await answer.text()).trim();
    if (answer.ok) return { text };
    const missing = 'the service does not offer this: merge cluster.admin_router() into its router';
    return { status: answer.status, error: text || (answer.status === 404 ? missing : `status ${answer.status}`) };
  } catch {
    return { error: 'the node does not answer' };
  }
}

/** Asks the operator, and posts. Returns the text of the answer, or nothing if the operator gives up. */
async function act(question, path, body) {
  let agreed = await ask(question);
  while (agreed) {
    const { text, status, error } = await post(path, body);
    if (!error) return text;
    if (status === 401) agreed = await askToken(sessionStorage.getItem('token') ? 'The node refuses this token.' : '');
    else agreed = await ask({ ...question, yes: 'Try again', error });
  }
}
