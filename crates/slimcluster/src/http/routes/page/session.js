// The token of this tab, and the rights that the node grants it.

const SCOPES = ['monitor', 'read', 'admin'];

/** The rights, from the last picture. */
let viewer = { token: null, scope: 'monitor', has_key: true };

const storedToken = () => sessionStorage.getItem('token');
const headers = (token = storedToken()) => (token ? { authorization: `Bearer ${token}` } : {});
const may = scope => SCOPES.indexOf(viewer.scope) >= SCOPES.indexOf(scope);
const needs = scope => (viewer.has_key ? `Sign in with a token of the scope ${scope} to see this.` : 'This needs a cluster key, and its token.');

/** The styles hide the actions that the scope does not allow. */
function showViewer(rights) {
  viewer = rights;
  document.body.dataset.scope = viewer.scope;
  const refused = storedToken() && !viewer.token;
  show($('signed-in'), viewer.token ? `signed in: ${viewer.token}` : refused ? 'the node refuses your token' : '', refused ? 'bad' : 'none');
  $('sign-in').hidden = !viewer.has_key || Boolean(viewer.token);
  $('sign-out').hidden = !storedToken();
}

/** Keeps the token only if the node accepts it. */
async function signIn() {
  const text = 'The command "slimcluster token" prints one for all actions. With "--scope read" it also shows jobs and locks, and with "--scope monitor" only the state. This tab keeps it until you close it.';
  await ask({ title: 'Sign in', text, yes: 'Sign in', field: true }, async token => {
    if (!/^[!-~]+$/.test(token)) return { error: 'This is no token: paste the one word that the command prints.' };
    const { picture, status, error } = await fetchPicture(token);
    if (!picture?.viewer.token) return { error: picture || status === 401 ? 'The node refuses this token.' : error };
    sessionStorage.setItem('token', token);
    followNow();
    return {};
  });
}

$('sign-in').onclick = signIn;
// The reload takes the data that the token has shown off the page.
$('sign-out').onclick = () => {
  sessionStorage.removeItem('token');
  location.reload();
};
