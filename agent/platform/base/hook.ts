/**
 * The one way in which a feature calls another that opens later. The earlier feature declares what it needs,
 * and the hook is set once, before the API opens. docs/internals/daemon.md lists all hooks.
 *
 * A hook is the last resort. A feature that only reports a change uses a signal, and a command that needs
 * several features belongs above them.
 */
export class Hook<T extends object> {
  #value: T | undefined;

  /** Undefined until the later feature has opened, and on a host that does not run that feature. */
  get value(): T | undefined {
    return this.#value;
  }

  /** For code that runs only after the daemon's start. */
  get required(): T {
    if (this.#value === undefined) throw new Error('a hook was used before it was set');
    return this.#value;
  }

  set(value: T): void {
    if (this.#value !== undefined) throw new Error('a hook was set twice');
    this.#value = value;
  }
}
