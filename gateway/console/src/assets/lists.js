// Enhances the lists of buckets and objects: closes row menus, and shows the file icon where a preview fails.
import { RESULTS_REPLACED, filterAsUserTypes } from "./filter.js";

const openMenu = () => document.querySelector("details.menu[open]");

addEventListener("click", (event) => {
  const menu = openMenu();
  if (menu && !menu.contains(event.target)) menu.open = false;
});

addEventListener("keydown", (event) => {
  const menu = openMenu();
  if (menu && event.key === "Escape") {
    menu.open = false;
    menu.querySelector("summary").focus();
  }
});

function watchThumbnails() {
  for (const image of document.querySelectorAll(".thumbnail img")) {
    const settle = () => image.decode().then(() => image.parentElement.classList.add("loaded"), () => image.remove());
    if (image.complete) settle();
    else for (const type of ["load", "error"]) image.addEventListener(type, settle);
  }
}

watchThumbnails();
addEventListener(RESULTS_REPLACED, watchThumbnails);
for (const form of document.querySelectorAll("form[data-as-you-type]")) filterAsUserTypes(form);
