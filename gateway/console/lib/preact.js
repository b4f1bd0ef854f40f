// Preact and htm, which index.html loads as globals.

export const { h, render, createContext } = preact;
export const { useState, useRef, useMemo, useEffect, useLayoutEffect, useContext, useErrorBoundary, useId } =
  preactHooks;

/** Builds a view from a template. Interpolated values are never parsed as markup. */
export const html = htm.bind(h);

/**
 * Returns a store's value, and renders the component again when it changes.
 * @template T
 * @param {import('./store.js').Store<T>} store
 * @returns {T}
 */
export function useStore(store) {
  const [, setSeen] = useState(() => store.value);
  useLayoutEffect(() => {
    const update = () => setSeen(() => store.value);
    update();
    return store.subscribe(update);
  }, [store]);
  return store.value;
}
