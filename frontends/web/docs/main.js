// Starts Swagger UI, which the content security policy forbids doing inline.

document.documentElement.classList.toggle("dark-mode", matchMedia("(prefers-color-scheme: dark)").matches);
Reflect.get(window, "SwaggerUIBundle")({ url: "openapi.json", dom_id: "main", validatorUrl: null });
