// esbuild bundles all imported CSS files into one style sheet.
declare module "*.css";
