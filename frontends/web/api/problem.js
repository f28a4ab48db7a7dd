/** A rejection, in the terms of the API's problem details. */
export class Problem extends Error {
  /** Whether an earlier attempt of the same call may have taken effect. */
  uncertain = false;

  /** @param {{code: string, detail: string, status?: number, field?: string}} body */
  constructor({ code, detail, status, field }) {
    super(detail);
    this.code = code;
    this.status = status;
    this.field = field;
  }
}

/** @param {unknown} error */
export const codeOf = (error) => (error instanceof Problem ? error.code : "");

/** @param {unknown} error */
export const endsSession = (error) => ["invalid_session", "missing_token"].includes(codeOf(error));
