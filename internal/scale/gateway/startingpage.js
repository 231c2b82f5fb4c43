// Reloads a waiting page, but only while weir responds. The browser's error page would otherwise take its place.
/* global addEventListener, document, history, location, stop */
{
  const { seconds = '', path = '' } = document.currentScript?.dataset ?? {};
  const pause = () => new Promise(resolve => setTimeout(resolve, 1000 * Number(seconds)));

  // The page may have a Content-Security-Policy of its own.
  let mayFetch = true;
  addEventListener('securitypolicyviolation', event => {
    if (event.effectiveDirective === 'connect-src') mayFetch = false;
  });

  // weir answers /_/health itself. If a proxy has changed the path, that address is unknown, and a guess could reach the application.
  const isWeirAway = async () => {
    if (!mayFetch || !location.pathname.endsWith(path)) return false;
    const url = `${location.origin}${location.pathname.slice(0, -path.length)}/_/health`;
    try {
      const response = await fetch(url, { mode: 'no-cors', signal: AbortSignal.timeout(30000) });
      return response.status >= 500;
    } catch {
      return true;
    }
  };

  // With a fragment, a reload would stay at the top of the application's page. So this page gets an equivalent address, from
  // which the real one is a new navigation.
  const reload = () => {
    const url = location.href;
    if (!url.includes('#')) return location.reload();
    try {
      history.replaceState(null, '', url.replace('#', /^[^#]*\?/.test(url) ? '&#' : '?#'));
      location.replace(url);
    } catch {
      location.reload();
    }
  };

  addEventListener('load', () => setTimeout(async () => {
    stop(); // cancels the refresh, which the browser has scheduled after the load
    do await pause(); while (await isWeirAway());
    reload();
  }));
}
