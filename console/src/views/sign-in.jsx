// The form with which a user of the cluster signs in. The page does not keep the password.

import { signIn } from "../api.js";
import { useTask } from "../hooks.js";
import { Failure } from "../ui/parts.jsx";

/** Calls `onDone` when there is a session. */
export function SignIn({ onDone }) {
  const task = useTask();
  function submit(event) {
    event.preventDefault();
    task.start(() => signIn(Object.fromEntries(new FormData(event.target))).then(onDone));
  }
  return (
    <form class="panel stack" onSubmit={submit}>
      <h1>Sign in</h1>
      <label>
        User
        <input name="user" autocomplete="username" autocapitalize="none" required autofocus />
      </label>
      <label>
        Password
        <input name="password" type="password" autocomplete="current-password" required />
      </label>
      <label>
        Authentication database
        <input name="db" defaultValue="admin" autocapitalize="none" required />
      </label>
      <Failure error={task.error} />
      <button class="primary" disabled={task.busy}>
        Sign in
      </button>
      <p class="muted">
        To create the first user, run <code>psdb user add NAME --role root</code> on the machine of a node.
      </p>
    </form>
  );
}
