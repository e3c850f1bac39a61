// Starts Swagger UI on the page of an API.
"use strict";

(() => {
  const root = document.getElementById("swagger-ui");
  const { description, origin } = root.dataset;

  const dark = matchMedia("(prefers-color-scheme: dark)");
  const followScheme = () => document.documentElement.classList.toggle("dark-mode", dark.matches);
  dark.addEventListener("change", followScheme);
  followScheme();

  function addKey(request) {
    const key = document.getElementById("api-key")?.value.trim();
    if (key && new URL(request.url, location.href).origin === new URL(origin).origin) request.headers["x-api-key"] = key;
    return request;
  }

  // Search results link to an operation by its method and its encoded path.
  let wanted = location.hash.slice(1);
  function openWanted() {
    for (const summary of root.querySelectorAll(".opblock-summary")) {
      const method = summary.querySelector(".opblock-summary-method").textContent;
      const path = summary.querySelector("[data-path]").dataset.path;
      if (new URLSearchParams(`name=${wanted}`).get("name") !== method + path) continue;
      wanted = "";
      const control = summary.querySelector(".opblock-summary-control");
      control.click();
      control.focus();
      summary.scrollIntoView();
      return;
    }
  }

  // Swagger UI adds a second main landmark, and has controls without a name and scrolling text that keys cannot reach.
  function repair() {
    for (const control of root.querySelectorAll(":is(input, select, textarea):not([aria-label])")) {
      const parameter = control.closest("[data-param-name]")?.dataset.paramName;
      if (parameter || !control.labels?.length) control.setAttribute("aria-label", parameter ?? "Request body");
    }
    for (const button of root.querySelectorAll(".copy-to-clipboard button:not([aria-label])")) {
      button.setAttribute("aria-label", "Copy");
    }
    root.querySelector(".close-modal")?.setAttribute("aria-label", "Close");
    for (const button of root.querySelectorAll(".modal-btn")) button.removeAttribute("aria-label");
    root.querySelector("main")?.setAttribute("role", "none");
    for (const text of root.querySelectorAll("pre:not([tabindex])")) text.tabIndex = 0;
  }

  new MutationObserver(() => {
    repair();
    if (wanted) openWanted();
  }).observe(root, { childList: true, subtree: true });

  // The page may not reach an authorization server, so Swagger UI's form for OAuth could only fail.
  const withoutOAuth = ({ React }) => ({
    components: {
      oauth2: () => React.createElement("p", null, "OAuth cannot be used here. Close this dialog, and enter an API key."),
    },
  });

  // Swagger UI offers Execute before it has resolved an operation. That call fails, and leaves the button disabled.
  const executeWhenResolved = ({ React }) => ({
    wrapComponents: {
      execute: (Execute) => (props) => (props.operation?.size ? React.createElement(Execute, props) : null),
    },
  });

  SwaggerUIBundle({
    domNode: root,
    url: description,
    validatorUrl: null,
    queryConfigEnabled: false,
    tryItOutEnabled: Boolean(origin),
    ...(origin ? {} : { supportedSubmitMethods: [] }),
    displayRequestDuration: true,
    defaultModelsExpandDepth: 0,
    syntaxHighlight: false,
    plugins: [withoutOAuth, executeWhenResolved],
    requestInterceptor: addKey,
  });
})();
