// The dialog, which asks a question, and stays open until the work that it has started has succeeded.

/**
 * `work` gets the text of the field, and returns `{ error }` or a result. This returns that result, or nothing if the
 * operator gives up.
 */
function ask({ title, text, yes, field = false, error = '' }, work) {
  const input = $('ask-field').lastElementChild;
  for (const [part, words] of Object.entries({ title, text, error, yes, progress: '' })) show($(`ask-${part}`), words);
  [$('ask-field').hidden, input.value] = [!field, ''];
  setBusy(false);
  $('ask').showModal();
  return new Promise(done => {
    let running;
    // The work goes on after Escape, so its result counts.
    $('ask').onclose = () => $('ask').open || done(running);
    const submit = async event => {
      event.preventDefault();
      show($('ask-error'), '');
      const began = Date.now();
      const tick = () => show($('ask-progress'), `Waiting for the node: ${age((Date.now() - began) / 1000)}`);
      const ticks = setInterval(() => isOwn() && tick(), 500);
      tick();
      setBusy(true);
      const result = await (running = work(input.value.trim()));
      clearInterval(ticks);
      if (!isOwn() || !$('ask').open) return done(result);
      show($('ask-progress'), '');
      setBusy(false);
      if (!result.error) return $('ask').close();
      running = undefined;
      show($('ask-error'), result.error);
    };
    const isOwn = () => $('ask').firstElementChild.onsubmit === submit;
    $('ask').firstElementChild.onsubmit = submit;
  });
}

function setBusy(isBusy) {
  $('ask-yes').disabled = isBusy;
  show($('ask-no'), isBusy ? 'Close' : 'Cancel');
}

// Cancel is no submit button, because Enter in the field presses the first one.
$('ask-no').onclick = () => $('ask').close();
