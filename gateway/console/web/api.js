// The calls of /api/v1. Their types are generated from docs/openapi.json.

/** @typedef {import("../openapi.js").components["schemas"]} Types */
/** @typedef {import("../openapi.js").paths} Routes */
/**
 * @template Operation
 * @typedef {Operation extends {responses: infer R}
 *   ? R[keyof R & (200 | 201)] extends {content: {"application/json": infer T}} ? T : never
 *   : never} Answer
 */
/**
 * @typedef {object} Options
 * @property {string} [id] Of a job or a schedule.
 * @property {string} [path] Encoded, as paths.js has it.
 * @property {Record<string, string>} [query]
 * @property {Types["Load"] | Types["Limits"] | Types["RuleSettings"]} [body]
 * @property {AbortSignal} [signal]
 */

/** The token lasts as long as the tab. A cookie would also go to every other port of the host. */
export const token = {
  get: () => sessionStorage.getItem("token") ?? "",
  /** @param {string} value */
  set: (value) => sessionStorage.setItem("token", value),
};

/** A call that failed. */
export class Problem extends Error {
  /** @param {number} status 0 if no answer came. @param {string} detail */
  constructor(status, detail) {
    super(detail);
    this.status = status;
    /** Asking again would only fill the audit log. */
    this.refused = status === 401 || status === 403;
  }

  /** @param {unknown} error */
  static of(error) {
    if (error instanceof Problem) return error;
    return new Problem(0, "The master does not answer. Check that it runs, or open the console of another master.");
  }
}

/** @param {string} method @param {string} route @param {Options} options */
async function send(method, route, { id = "", path, query, body, signal }) {
  const search = [path && `path=${path}`, String(new URLSearchParams(query))].filter(Boolean).join("&");
  const headers = new Headers(body && { "Content-Type": "application/json" });
  if (token.get()) headers.set("Authorization", `Bearer ${encodeURIComponent(token.get())}`);
  const url = `api/v1${route.replace("{id}", encodeURIComponent(id))}?${search}`;
  const response = await fetch(url, { method, headers, signal, body: JSON.stringify(body) });
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({})); // A proxy may have answered.
  throw new Problem(response.status, problem.detail ?? `The answer has the status ${response.status}.`);
}

/**
 * @template {keyof Routes} R
 * @param {R} route @param {Options} options
 * @returns {Promise<Answer<Routes[R]["get"]>>}
 */
export const get = async (route, options = {}) => (await send("GET", route, options)).json();

/**
 * @template {keyof Routes} R
 * @param {R} route @param {Options} options
 * @returns {Promise<Answer<Routes[R]["post"]>>}
 */
export const post = async (route, options) => (await send("POST", route, options)).json();

/** @param {keyof Routes} route @param {Options} options */
export const patch = async (route, options) => (await send("PATCH", route, options)).json();

/** @param {keyof Routes} route @param {Options} options */
export const remove = async (route, options) => (await send("DELETE", route, options)).json();

/**
 * Yields the states of a job until its stream ends. EventSource cannot send a token.
 * @param {string} id @param {AbortSignal} signal
 * @returns {AsyncGenerator<Types["Job"]>}
 */
export async function* watchJob(id, signal) {
  const { body } = await send("GET", "/jobs/{id}/events", { id, signal });
  const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
      const events = (rest + chunk.value).split("\n\n");
      rest = events.pop() ?? "";
      for (const event of events) {
        const data = JSON.parse(event.slice(event.indexOf("{")));
        if (event.startsWith("event: problem")) throw new Problem(data.status, data.detail);
        yield data;
      }
    }
  } finally {
    reader?.cancel().catch(() => {}); // Frees the connection. It fails if that is gone already.
  }
}
